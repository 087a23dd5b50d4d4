module lock

go 1.19
