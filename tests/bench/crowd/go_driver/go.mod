module tenure/tests/bench/crowd/go_driver

go 1.27.0

require tenure.invalid/tenure v0.4.0

require (
	github.com/vmihailenco/msgpack/v5 v5.4.1 // indirect
	github.com/vmihailenco/tagparser/v2 v2.0.0 // indirect
)

replace tenure.invalid/tenure => ../../../../client/go
