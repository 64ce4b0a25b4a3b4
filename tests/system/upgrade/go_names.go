// This program prints the exported names of the Go package in a directory, with their types.
package main

import (
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"go/types"
	"log"
	"os"
	"strings"
)

// typeList omits the names of parameters, because no caller depends on them.
func typeList(fields *ast.FieldList) string {
	var list []string
	if fields != nil {
		for _, field := range fields.List {
			for i := 0; i == 0 || i < len(field.Names); i++ {
				list = append(list, types.ExprString(field.Type))
			}
		}
	}
	return strings.Join(list, ", ")
}

func printType(spec *ast.TypeSpec) {
	fmt.Println("type", spec.Name)
	if structure, ok := spec.Type.(*ast.StructType); ok {
		for _, field := range structure.Fields.List {
			if field.Names == nil {
				fmt.Printf("type %s embeds %s\n", spec.Name, types.ExprString(field.Type))
			}
			for _, name := range field.Names {
				fmt.Printf("field %s.%s %s\n", spec.Name, name, types.ExprString(field.Type))
			}
		}
	}
}

func visit(node ast.Node) bool {
	switch node := node.(type) {
	case *ast.FuncDecl:
		receiver := typeList(node.Recv)
		if receiver == "" || ast.IsExported(strings.TrimPrefix(receiver, "*")) {
			fmt.Printf("func (%s) %s(%s) (%s)\n", receiver, node.Name, typeList(node.Type.Params),
				typeList(node.Type.Results))
		}
	case *ast.TypeSpec:
		printType(node)
	case *ast.ValueSpec:
		for _, name := range node.Names {
			fmt.Println("value", name)
		}
	default:
		return true
	}
	return false
}

func main() {
	packages, err := parser.ParseDir(token.NewFileSet(), os.Args[1], nil, 0)
	if err != nil {
		log.Fatal(err)
	}
	ast.PackageExports(packages["kho"])
	ast.Inspect(packages["kho"], visit)
}
