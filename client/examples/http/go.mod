module lock

go 1.27.0
