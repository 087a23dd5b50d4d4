module go_api

go 1.27.0
