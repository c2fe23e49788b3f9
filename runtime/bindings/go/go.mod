module mycorrizal

go 1.23.0
