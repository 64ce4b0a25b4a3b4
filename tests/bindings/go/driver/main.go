// This is the Go binding's conformance driver. tests/README.md describes its protocol.
package main

import (
	"bufio"
	"context"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"log"
	"os"
	"strconv"
	"strings"
	"time"

	"kho.example/kho"
)

type driver struct {
	out      *bufio.Writer
	client   *kho.Client
	actor    string
	deadline time.Duration // 0 selects the client's default
}

func main() {
	d := driver{out: bufio.NewWriter(os.Stdout)}
	in := bufio.NewScanner(os.Stdin)
	in.Buffer(nil, 1<<30)
	for in.Scan() {
		if err := d.run(strings.Split(in.Text(), " ")); err == nil {
			fmt.Fprintln(d.out, "ok")
		} else {
			cause, retryable := causeOf(err), 0
			if cause.Retryable {
				retryable = 1
			}
			fmt.Fprintln(d.out, "error", cause.Name, retryable, int(cause.Class), err)
		}
		d.out.Flush()
	}
	if err := in.Err(); err != nil {
		log.Fatal(err)
	}
	d.client.Close()
}

func (d *driver) run(fields []string) error {
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	if d.actor != "" {
		ctx = kho.WithActor(ctx, d.actor)
	}
	if fields[0] == "cancel" {
		defer time.AfterFunc(milliseconds(fields[1]), cancel).Stop()
		fields = fields[2:]
	}
	if d.deadline != 0 {
		var stop context.CancelFunc
		ctx, stop = context.WithTimeout(ctx, d.deadline)
		defer stop()
	}

	switch command, args := fields[0], fields[1:]; command {
	case "open":
		var options []kho.Option
		for _, arg := range args[1:] {
			name, value, _ := strings.Cut(arg, "=")
			options = append(options, kho.WithOption(name, value))
		}
		client, err := kho.Open(ctx, strings.TrimPrefix(args[0], "-"), options...)
		if err == nil {
			d.client.Close()
			d.client = client
		}
		return err
	case "close":
		return d.client.Close()
	case "copy_object":
		return d.copyObject(ctx, string(decode(args[0])), string(decode(args[1])), string(decode(args[2])))
	case "flush":
		return d.client.Flush(ctx)
	case "deadline":
		d.deadline = milliseconds(args[0])
		return nil
	case "actor":
		d.actor = string(decode(args[0]))
		return nil
	case "resolve":
		write := &kho.InDoubtError{Operation: kho.Operation(args[0]),
			Collection: string(decode(args[1])), Key: decode(args[2]), Value: decode(args[3])}
		copy(write.Token[:], decode(args[4]))
		return d.single(d.client.Resolve(ctx, write))
	case "advance":
		return d.receipt(d.client.AdvanceReceipt(ctx, decode(args[0])))
	case "collections":
		collections, err := d.client.Collections(ctx)
		for _, collection := range collections {
			separator := -1
			if collection.Separator != "" {
				separator = int(collection.Separator[0])
			}
			expiry := 0
			if collection.Expiry {
				expiry = 1
			}
			fmt.Fprintln(d.out, "collection", encode([]byte(collection.Name)), separator,
				collection.Replicas, expiry,
				int64(collection.Retention/time.Second), int64(collection.KeepDeletes/time.Second),
				int64(collection.LockedFor/time.Second))
		}
		return err
	case "counters":
		counters, err := d.client.Counters(ctx)
		for name, value := range counters {
			fmt.Fprintln(d.out, "counter", name, value)
		}
		return err
	default:
		return d.runOnCollection(ctx, command, string(decode(args[0])), args[1:])
	}
}

func (d *driver) runOnCollection(ctx context.Context, command, collection string, args []string) error {
	switch command {
	case "create":
		settings := kho.Collection{Name: collection, Replicas: number(args[1]), Expiry: args[2] == "1",
			Retention: 1000 * milliseconds(args[3]), KeepDeletes: 1000 * milliseconds(args[4]),
			LockedFor: 1000 * milliseconds(args[5])}
		if separator := number(args[0]); separator > 255 {
			settings.Separator = string(rune(separator)) // It has several bytes, and is invalid.
		} else if separator >= 0 {
			settings.Separator = string([]byte{byte(separator)})
		}
		return d.client.CreateCollection(ctx, settings)
	case "list":
		options := kho.ListOptions{PageSize: number(args[0]), WithValues: args[1] == "values"}
		if options.PageSize == 0 {
			options.PageSize = -1 // The protocol's 0 is an invalid size, but Go's is the default.
		}
		if len(args) > 2 {
			options.Reverse, options.Unordered = args[3] == "descending", args[3] == "hash"
			options.Start, options.End, options.After = decode(args[4]), decode(args[5]), decode(args[6])
			options.Limit = number(args[7])
			return d.pages(ctx, d.client.ListGroup(collection, decode(args[2]), options))
		}
		return d.pages(ctx, d.client.List(collection, options))
	case "scan":
		scan := d.client.Scan(collection, kho.ScanOptions{})
		defer scan.Close()
		return d.pages(ctx, scan)
	case "feed":
		return d.feed(ctx, collection, args)
	case "erase":
		return d.receipt(d.client.Erase(ctx, collection, decodeAll(args)))
	case "erase_groups":
		part, parts, groups := uint16(number(args[0])), uint16(number(args[1])), decodeAll(args[2:])
		if parts == 1 {
			return d.receipt(d.client.EraseGroups(ctx, collection, groups))
		}
		return d.receipt(d.client.EraseGroupsPart(ctx, collection, groups, part, parts))
	case "put_if":
		return d.single(d.client.PutItem(ctx, collection, itemsOf(args)[0]))
	case "delete_if":
		return d.single(d.client.DeleteItem(ctx, collection, itemsOf(args)[0]))
	case "put_if_batch":
		return d.batch(d.client.PutBatch(ctx, collection, itemsOf(args)))
	case "delete_if_batch":
		return d.batch(d.client.DeleteItems(ctx, collection, itemsOf(args)))
	}

	data := decodeAll(args)
	switch command {
	case "put":
		return d.single(d.client.Put(ctx, collection, data[0], data[1]))
	case "append":
		return d.single(d.client.Append(ctx, collection, data[0]))
	case "get":
		return d.single(d.client.Get(ctx, collection, data[0]))
	case "stat":
		return d.single(d.client.Stat(ctx, collection, data[0]))
	case "delete":
		return d.single(d.client.Delete(ctx, collection, data[0]))
	case "put_batch":
		items := make([]kho.Item, len(data)/2)
		for i := range items {
			items[i] = kho.Item{Key: data[2*i], Value: data[2*i+1]}
		}
		return d.batch(d.client.PutBatch(ctx, collection, items))
	case "append_batch":
		return d.batch(d.client.AppendBatch(ctx, collection, data))
	case "get_batch":
		return d.batch(d.client.GetBatch(ctx, collection, data))
	case "stat_batch":
		return d.batch(d.client.StatBatch(ctx, collection, data))
	case "delete_batch":
		return d.batch(d.client.DeleteBatch(ctx, collection, data))
	}
	panic("unknown command " + command)
}

func (d *driver) single(record kho.Record, err error) error {
	if err == nil || errors.Is(err, kho.ErrInDoubt) || errors.Is(err, kho.ErrChanged) {
		d.print(record)
	}
	return err
}

func (d *driver) batch(records []kho.Record, err error) error {
	var failed *kho.BatchError
	if errors.As(err, &failed) {
		records, err = failed.Records, nil
	}
	d.print(records...)
	return err
}

func (d *driver) receipt(receipt kho.Receipt, err error) error {
	if err == nil {
		state := map[bool]string{false: "open", true: "complete"}[receipt.Complete]
		fmt.Fprintln(d.out, "receipt", state, encode(receipt.Bytes))
	}
	return err
}

type iterator interface {
	Done() bool
	Next(context.Context) ([]kho.Record, error)
}

func (d *driver) pages(ctx context.Context, pages iterator) error {
	for !pages.Done() {
		records, err := pages.Next(ctx)
		if err != nil {
			return err
		}
		d.print(records...)
	}
	return nil
}

func (d *driver) feed(ctx context.Context, collection string, args []string) error {
	var options kho.FeedOptions
	if len(args) == 1 {
		copy(options.Cursor[:], decode(args[0]))
	} else {
		options = kho.FeedOptions{FromNow: args[0] == "now", Part: number(args[1]), Parts: number(args[2])}
	}
	feed := d.client.Feed(collection, options)
	defer feed.Close()
	for {
		page, err := feed.Next(ctx)
		if err != nil {
			return err
		}
		d.print(page.Records...)
		if page.CaughtUp {
			fmt.Fprintln(d.out, "cursor", encode(page.Cursor[:]))
			return nil
		}
	}
}

func itemsOf(args []string) (items []kho.Item) {
	for ; len(args) > 0; args = args[4:] {
		item := kho.Item{Key: decode(args[0]), Value: decode(args[1])}
		if args[2] == "absent" {
			item.If = kho.IfAbsent()
		} else if args[2] != "-" {
			item.If = kho.IfVersion(must(kho.ParseVersion(args[2])))
		}
		if expires := number(args[3]); expires != 0 {
			item.Expires = time.Unix(int64(expires), 0)
		}
		items = append(items, item)
	}
	return items
}

func (d *driver) print(records ...kho.Record) {
	for _, record := range records {
		status, outcome, version, token := "OK", "-", "-", "-"
		if record.Err == nil {
			version = record.Version.String()
		} else {
			status = causeOf(record.Err).Name
		}
		var changed *kho.ChangedError
		if errors.As(record.Err, &changed) {
			version = changed.Version.String()
		}
		var expires int64
		if !record.Expires.IsZero() {
			expires = record.Expires.Unix()
		}
		if record.Deleted {
			outcome = "deleted"
		}
		var inDoubt *kho.InDoubtError
		if errors.As(record.Err, &inDoubt) {
			outcome, token, record.Key = "in_doubt", encode(inDoubt.Token[:]), inDoubt.Key
		}
		fmt.Fprintln(d.out, "record", status, outcome, encode(record.Key), encode(record.Value),
			record.Length, version, token, expires)
	}
}

func causeOf(err error) (cause *kho.Error) {
	if !errors.As(err, &cause) {
		log.Fatalf("the error has no code: %v", err)
	}
	return cause
}

func encode(data []byte) string {
	if len(data) == 0 {
		return "-"
	}
	return hex.EncodeToString(data)
}

func decode(field string) []byte { return must(hex.DecodeString(strings.TrimPrefix(field, "-"))) }

func decodeAll(fields []string) [][]byte {
	data := make([][]byte, len(fields))
	for i, field := range fields {
		data[i] = decode(field)
	}
	return data
}

func number(field string) int { return must(strconv.Atoi(field)) }

func milliseconds(field string) time.Duration {
	return time.Duration(number(field)) * time.Millisecond
}

func must[T any](value T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return value
}

func (d *driver) copyObject(ctx context.Context, collection, source, target string) error {
	reader, err := d.client.OpenObject(ctx, collection, source)
	if err != nil {
		return err
	}
	defer reader.Close()
	writer, err := d.client.CreateObject(ctx, collection, target, kho.ObjectOptions{})
	if err != nil {
		return err
	}
	defer writer.Close()
	if _, err = io.Copy(writer, reader); err == nil {
		_, err = writer.Commit()
	}
	return err
}
