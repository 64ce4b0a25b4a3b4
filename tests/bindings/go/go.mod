module kho.example/tests

go 1.27

require kho.example/kho v0.0.0

replace kho.example/kho => ../../../client/bindings/go
