// This program uses each feature of the Go binding.
// bench/interfaces.py describes its input and its output.
package main

import (
	"context"
	"fmt"
	"io"
	"log"
	"os"
	"slices"

	"kho.example/kho"
)

const (
	keyCount   = 100000
	groupKeys  = 100
	batch      = 256
	valueCount = 256
	valueStep  = 300
)

var (
	ctx  = context.Background()
	keys [][]byte
	data []byte
)

type command struct {
	*kho.Client
	collection  string
	count, size int
}

func (c command) value(i int) []byte { return data[i%valueCount*valueStep:][:c.size] }

func (c command) each(call func(i int)) int {
	for i := range c.count {
		call(i)
	}
	return c.count
}

func inBatches[T, R any](c command, entry func(i int) T, call func(context.Context, string, []T) (R, error)) int {
	entries := make([]T, 0, batch)
	return c.each(func(i int) {
		if entries = append(entries, entry(i)); len(entries) == batch || i == c.count-1 {
			must(call(ctx, c.collection, entries))
			entries = entries[:0]
		}
	})
}

func drain(pages interface {
	Next(context.Context) ([]kho.Record, error)
	Done() bool
}) (seen int) {
	for !pages.Done() {
		seen += len(must(pages.Next(ctx)))
	}
	return seen
}

func (c command) writeObject(number, pieces int) {
	writer := must(c.CreateObject(ctx, c.collection, string(keys[number]), kho.ObjectOptions{}))
	defer writer.Close()
	for i := range pieces {
		must(writer.Write(c.value(number + i)))
	}
	must(writer.Commit())
}

// readObject returns the object's length in pieces.
func (c command) readObject(number int, piece []byte) (pieces int) {
	reader := must(c.OpenObject(ctx, c.collection, string(keys[number])))
	defer reader.Close()
	for ; ; pieces++ {
		if _, err := io.ReadFull(reader, piece); err == io.EOF {
			return pieces
		} else if err != nil {
			log.Fatal(err)
		}
	}
}

func (c command) onRecords(feature string) (seen int) {
	key := func(i int) []byte { return keys[i] }
	switch feature {
	case "put":
		return c.each(func(i int) { must(c.Put(ctx, c.collection, keys[i], c.value(i))) })
	case "get":
		return c.each(func(i int) { must(c.Get(ctx, c.collection, keys[i])) })
	case "stat":
		return c.each(func(i int) { must(c.Stat(ctx, c.collection, keys[i])) })
	case "append":
		return c.each(func(i int) { must(c.Append(ctx, c.collection, c.value(i))) })
	case "delete":
		return c.each(func(i int) { must(c.Delete(ctx, c.collection, keys[i])) })
	case "update":
		return c.each(func(i int) {
			must(c.Update(ctx, c.collection, keys[i], func([]byte, bool) ([]byte, error) { return c.value(i), nil }))
		})
	case "put-batch":
		return inBatches(c, func(i int) kho.Item { return kho.Item{Key: keys[i], Value: c.value(i)} }, c.PutBatch)
	case "get-batch":
		return inBatches(c, key, c.GetBatch)
	case "stat-batch":
		return inBatches(c, key, c.StatBatch)
	case "append-batch":
		return inBatches(c, c.value, c.AppendBatch)
	case "delete-batch":
		return inBatches(c, key, c.DeleteBatch)
	case "erase":
		return inBatches(c, key, c.Erase)
	case "list":
		return drain(c.List(c.collection, kho.ListOptions{}))
	case "group":
		for group := range slices.Chunk(keys[:c.count], groupKeys) {
			seen += drain(c.ListGroup(c.collection, group[0], kho.ListOptions{WithValues: true}))
		}
		return seen
	case "scan":
		scan := c.Scan(c.collection, kho.ScanOptions{})
		defer scan.Close()
		return drain(scan)
	case "feed":
		feed := c.Feed(c.collection, kho.FeedOptions{DiskOrder: true})
		defer feed.Close()
		for page := (kho.FeedPage{}); !page.CaughtUp; seen += len(page.Records) {
			page = must(feed.Next(ctx))
		}
		return seen
	}
	return c.onObjects(feature)
}

func (c command) onObjects(feature string) (seen int) {
	piece := make([]byte, c.size)
	switch feature {
	case "object-write":
		c.writeObject(0, c.count)
		return c.count
	case "object-read":
		return c.readObject(0, piece)
	case "object-put":
		return c.each(func(i int) { c.writeObject(i, 1) })
	case "object-get":
		c.each(func(i int) { seen += c.readObject(i, piece) })
	case "object-stat":
		return c.each(func(i int) { must(c.StatObject(ctx, c.collection, string(keys[i]))) })
	case "object-delete":
		return c.each(func(i int) { must(0, c.DeleteObject(ctx, c.collection, string(keys[i]), kho.ObjectOptions{})) })
	case "object-list":
		must(0, c.ListObjects(ctx, c.collection, func(kho.ObjectInfo) error { seen++; return nil }))
	default:
		log.Fatalf("unknown feature %q", feature)
	}
	return seen
}

func main() {
	if len(os.Args) != 2 {
		log.Fatal("usage: features VALUES_FILE")
	}
	data = must(os.ReadFile(os.Args[1]))
	for i := range keyCount {
		keys = append(keys, fmt.Appendf(nil, "%04d/%02d", i/groupKeys, i%groupKeys))
	}
	c := command{Client: must(kho.Open(ctx, ""))}
	defer c.Close()

	for {
		var feature string
		if _, err := fmt.Scan(&feature, &c.collection, &c.count, &c.size); err != nil {
			return
		}
		fmt.Println(c.onRecords(feature))
	}
}

func must[T any](value T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return value
}
