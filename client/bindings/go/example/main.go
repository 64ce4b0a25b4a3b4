// This program stores a record and reads it back. Its argument is the address of a node.
package main

import (
	"context"
	"errors"
	"fmt"
	"log"
	"os"

	"kho.example/kho"
)

func main() {
	ctx := context.Background()
	client, err := kho.Open(ctx, os.Args[1])
	if err != nil {
		log.Fatal(err)
	}
	defer client.Close()

	err = client.CreateCollection(ctx, kho.Collection{Name: "notes"})
	if err != nil && !errors.Is(err, kho.ErrCollectionExists) {
		log.Fatal(err)
	}
	_, err = client.Put(ctx, "notes", []byte("greeting"), []byte("xin chào"))
	if inDoubt, ok := errors.AsType[*kho.InDoubtError](err); ok {
		_, err = client.Resolve(ctx, inDoubt) // It succeeds only if the write is stored.
	}
	if err != nil {
		log.Fatal(err)
	}
	record, err := client.Get(ctx, "notes", []byte("greeting"))
	if err != nil {
		log.Fatal(err)
	}
	fmt.Println(string(record.Value))
}
