// This file tests contexts, error types, writes in doubt and pages.

package tests

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"testing"
	"time"

	"kho.example/kho"
)

func TestErrorMatchesOnlyItsClass(t *testing.T) {
	client, collection := setUp(t)
	err := errorOf(client.Delete(background, collection, make([]byte, kho.MaxKeySize+1)))
	expect(t, err, kho.ErrKeySize, kho.ClassInvalid)
	if errors.Is(err, kho.ClassUnavailable) {
		t.Fatalf("the error '%v' matches another class", err)
	}
}

func TestEndedContextWritesNothing(t *testing.T) {
	client, collection := setUp(t)
	expired, cancel := context.WithTimeout(background, 0)
	defer cancel()
	expect(t, errorOf(client.Delete(expired, collection, key)), context.DeadlineExceeded, kho.ErrDeadline)
	cancelled, cancel := context.WithCancel(background)
	cancel()
	expect(t, errorOf(client.Delete(cancelled, collection, key)), context.Canceled, kho.ErrCanceled)
	expect(t, errorOf(kho.Open(cancelled, cluster, certs)), context.Canceled)
	must(client.Get(background, collection, key))
}

func TestContextEndsCallInFlight(t *testing.T) {
	client, collection := setUp(t)
	pauseNodes(t)
	expect(t, interrupt(func(ctx context.Context) error {
		return errorOf(client.Get(ctx, collection, key))
	}), context.Canceled, kho.ErrCanceled)
	expect(t, interrupt(func(ctx context.Context) error {
		// With the usual options, it could share a host relay that is already connected.
		return errorOf(kho.Open(ctx, cluster, certs, kho.WithOption("actor", "new")))
	}), context.Canceled)

	ctx, cancel := context.WithTimeout(background, 50*time.Millisecond)
	defer cancel()
	expect(t, errorOf(client.Get(ctx, collection, key)), context.DeadlineExceeded, kho.ErrDeadline)
}

// One call fills the client. Writes that leave the line were never sent, so they are not in doubt.
func TestContextEndsCallInLine(t *testing.T) {
	client, collection := setUp(t, kho.WithOption("inflight_bytes_max", "1K"))
	large := make([]byte, 2000)
	appendLarge := func(ctx context.Context, _ int) error {
		return errorOf(client.Append(ctx, collection, large))
	}
	resume := pauseNodes(t)
	first := submit(background, 1, appendLarge)
	expect(t, interrupt(func(ctx context.Context) error { return appendLarge(ctx, 0) }), kho.ErrCanceled)
	ctx, cancel := context.WithTimeout(background, 50*time.Millisecond)
	defer cancel()
	expect(t, appendLarge(ctx, 0), kho.ErrDeadline)

	// This call sees its context end only when its turn has come. It must give up its room.
	ctx, cancel = context.WithCancel(background)
	late := submit(silentContext{ctx}, 1, appendLarge)
	last := submit(background, 1, appendLarge)
	cancel()
	resume()
	expect(t, <-first, nil)
	expect(t, <-late, kho.ErrCanceled)
	ctx, cancel = context.WithTimeout(background, time.Minute)
	defer cancel()
	expect(t, appendLarge(ctx, 0), nil)
	expect(t, <-last, nil)
}

// A silentContext reports its end only through Err.
type silentContext struct{ context.Context }

func (silentContext) Done() <-chan struct{} { return nil }

// An append needs no version query, so paused nodes leave it in doubt.
func TestInDoubtWriteIsResolvedOnce(t *testing.T) {
	client, collection := setUp(t)
	resume := pauseNodes(t)
	buffer := []byte("appended")
	ctx, cancel := context.WithCancel(background)
	result := submit(ctx, 1, func(ctx context.Context, _ int) error {
		return errorOf(client.AppendBatch(ctx, collection, [][]byte{buffer}))
	})
	// Calls start in order, so the append has been sent when a later call has timed out.
	brief, stop := context.WithTimeout(background, 200*time.Millisecond)
	defer stop()
	expect(t, errorOf(client.Get(brief, collection, key)), kho.ErrDeadline)
	cancel()
	err := <-result
	expect(t, err, kho.ErrInDoubt, context.Canceled)
	var inDoubt *kho.InDoubtError
	if !errors.As(err, &inDoubt) {
		t.Fatalf("the error is no InDoubtError: %v", err)
	}
	copy(buffer, "recycled")

	expect(t, errorOf(client.Resolve(ctx, inDoubt)), kho.ErrInDoubt, context.Canceled)
	ctx, cancel = context.WithTimeout(background, 50*time.Millisecond)
	defer cancel()
	expect(t, errorOf(client.Resolve(ctx, inDoubt)), kho.ErrInDoubt, context.DeadlineExceeded)
	resume()
	client.Close()
	expect(t, errorOf(client.Resolve(background, inDoubt)), kho.ErrInDoubt, kho.ErrClosed)

	var stored kho.InDoubtError
	expect(t, json.Unmarshal(must(json.Marshal(inDoubt)), &stored), nil)
	other := connect()
	defer other.Close()
	first, second := must(other.Resolve(background, &stored)), must(other.Resolve(background, &stored))
	read := must(other.Get(background, collection, inDoubt.Key))
	if string(read.Value) != "appended" || read.Version != first.Version || read.Version != second.Version {
		t.Errorf("resolving returned %+v and %+v, but the record is %+v", first, second, read)
	}
}

func TestBatchFailsUnlessKeysAreMerelyAbsent(t *testing.T) {
	client, collection := setUp(t)
	keys := [][]byte{[]byte("absent"), key}
	records := must(client.GetBatch(background, collection, keys))
	expect(t, records[0].Err, kho.ErrNotFound)
	expect(t, records[1].Err, nil)

	_, err := client.DeleteBatch(background, "go.absent", keys)
	expect(t, err, kho.ErrNoCollection)
	var batch *kho.BatchError
	var cause *kho.Error
	if !errors.As(err, &batch) || len(batch.Records) != 2 ||
		!errors.As(err, &cause) || cause.Name != "ENOCOLLECTION" || errors.Is(err, kho.ErrInDoubt) {
		t.Errorf("the error has the wrong contents: %#v", err)
	}
}

// fill adds records to a collection from setUp, and returns a function that crosses off pages.
func fill(t *testing.T, client *kho.Client, collection string) (crossOff func([]kho.Record)) {
	unseen := map[string][]byte{string(key): value}
	var items []kho.Item
	for i := 0; i < 200; i++ {
		items = append(items, kho.Item{Key: numbered(i), Value: numbered(-i)})
		unseen[string(numbered(i))] = numbered(-i)
	}
	must(client.PutBatch(background, collection, items))
	t.Cleanup(func() {
		if len(unseen) > 0 {
			t.Errorf("%d records were skipped", len(unseen))
		}
	})
	return func(page []kho.Record) {
		for _, record := range page {
			if want, ok := unseen[string(record.Key)]; !ok || !bytes.Equal(record.Value, want) {
				t.Errorf("the record is wrong or repeated: %+v", record)
			}
			delete(unseen, string(record.Key))
		}
	}
}

func TestListingResumesAtItsCursor(t *testing.T) {
	client, collection := setUp(t)
	crossOff := fill(t, client, collection)
	options := kho.ListOptions{PageSize: 20, WithValues: true}
	for done := false; !done; {
		listing := client.List(collection, options)
		crossOff(must(listing.Next(background)))
		options.From, done = listing.Cursor(), listing.Done()
	}
}

// The first page is cancelled for certain. The cancellation of each later page races with its end.
func TestScanLosesNoPageToCancellation(t *testing.T) {
	client, collection := setUp(t)
	crossOff := fill(t, client, collection)
	scan := client.Scan(collection, kho.ScanOptions{})
	next := func(ctx context.Context) error {
		page, err := scan.Next(ctx)
		crossOff(page)
		return err
	}
	resume := pauseNodes(t)
	expect(t, interrupt(next), context.Canceled)
	resume()
	for !scan.Done() {
		if err := interrupt(next); err != nil {
			expect(t, err, context.Canceled)
		}
		expect(t, next(background), nil)
	}
	expect(t, scan.Close(), nil)
	expect(t, next(background), kho.ErrClosed)
}

func TestScanOutlivesItsClient(t *testing.T) {
	client, collection := setUp(t)
	scan := client.Scan(collection, kho.ScanOptions{})
	client.Close()
	expect(t, errorOf(scan.Next(background)), kho.ErrClosed)
	expect(t, scan.Close(), nil)
}
