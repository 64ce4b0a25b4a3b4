module kho.example/kho

go 1.27
