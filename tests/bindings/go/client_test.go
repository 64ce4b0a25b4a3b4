// This file tests the client's life cycle, misuse and concurrency.

package tests

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"runtime"
	"strings"
	"testing"

	"kho.example/kho"
)

// With the argument "child", the test binary writes without closing its client, and exits.
func TestMain(m *testing.M) {
	if os.Args[len(os.Args)-1] != "child" {
		os.Exit(m.Run())
	}
	client, err := kho.Open(background, cluster, certs)
	if err != nil {
		fmt.Println(errors.Is(err, kho.ErrLibrary), err, kho.ErrNotFound, kho.ErrLibrary, kho.ClassDenied)
		return
	}
	submit(background, 100, func(ctx context.Context, i int) error {
		return errorOf(client.Put(ctx, os.Getenv("COLLECTION"), numbered(i), value))
	})
	fmt.Print("exiting")
}

func runChild(t *testing.T, variable string, mentions ...string) {
	child := exec.Command(os.Args[0], "child")
	child.Env = append(os.Environ(), variable, "GORACE=atexit_sleep_ms=0")
	output := string(must(child.CombinedOutput()))
	for _, text := range mentions {
		if !strings.Contains(output, text) {
			t.Errorf("the output '%s' does not mention '%s'", output, text)
		}
	}
}

func TestUnusableLibraryIsExplained(t *testing.T) {
	runChild(t, "KHO_LIBRARY=/absent/libkho.so.1", "true", "/absent/libkho.so.1", "correct or unset")
	runChild(t, "KHO_LIBRARY=libm.so.6", "true", "too old", "correct or unset")
}

func TestErrorsAreNamedWithoutTheLibrary(t *testing.T) {
	runChild(t, "KHO_LIBRARY=/absent/libkho.so.1", "kho: ENOTFOUND", "kho: ELIBACC", "class DENIED")
}

func TestExitWithCallsInFlight(t *testing.T) {
	_, collection := setUp(t)
	runChild(t, "COLLECTION="+collection, "exiting")
}

func TestMisuseIsAnError(t *testing.T) {
	t.Setenv("KHO_CLUSTER", "")
	client, collection := setUp(t)
	for _, unopened := range []*kho.Client{nil, {}} {
		expect(t, errorOf(unopened.Get(background, collection, key)), kho.ErrClosed)
		expect(t, errorOf(unopened.Scan(collection, kho.ScanOptions{}).Next(background)), kho.ErrClosed)
		expect(t, unopened.Close(), nil)
	}
	for _, err := range []error{
		errorOf(kho.Open(nil, cluster, nil)),
		errorOf(kho.Open(background, "")),
		errorOf(kho.Open(background, cluster+"\x00")),
		errorOf(kho.Open(background, cluster, kho.WithOption("zone\x00", "a"))),
		errorOf(client.Get(nil, collection, key)),
		errorOf(client.Resolve(background, nil)),
		errorOf(client.Resolve(background, &kho.InDoubtError{Operation: "get"})),
		errorOf(client.Scan(collection, kho.ScanOptions{MemoryMax: -1}).Next(background)),
		client.CreateCollection(background, kho.Collection{Name: "invalid", Replicas: -1}),
	} {
		expect(t, err, kho.ErrInvalid)
	}
	expect(t, errorOf(client.Put(background, collection, nil, value)), kho.ErrKeySize)
	expect(t, errorOf(client.PutBatch(background, collection, []kho.Item{{Value: value}, {Value: value}})), kho.ErrKeySize)
}

// Callers keep calling while several goroutines close the client.
func TestCloseRacesWithCalls(t *testing.T) {
	_, collection := setUp(t)
	for round := 0; round < 5; round++ {
		client := connect(kho.WithOption("inflight_bytes_max", "8K"))
		results := submit(background, 50, func(ctx context.Context, i int) (err error) {
			for err == nil {
				_, err = client.Put(ctx, collection, numbered(i), value)
			}
			return err
		})
		closers := start(3, func(int) error { return client.Close() })
		for i := 0; i < cap(results); i++ {
			expect(t, <-results, kho.ErrClosed)
		}
		for i := 0; i < cap(closers); i++ {
			expect(t, <-closers, nil)
		}
	}
}

func TestCloseLetsAcceptedCallsFinish(t *testing.T) {
	client, collection := setUp(t)
	resume := pauseNodes(t)
	put := submit(background, 1, func(ctx context.Context, _ int) error {
		return errorOf(client.Put(ctx, collection, key, value))
	})
	closed := start(1, func(int) error { return client.Close() })
	eventually(t, "the client refuses calls", func() bool {
		return errors.Is(errorOf(client.Counters(background)), kho.ErrClosed)
	})
	resume()
	expect(t, <-put, nil)
	expect(t, <-closed, nil)
}

// A client and a scan are dropped without Close, while a call is in flight.
func TestForgottenClientIsFreedAfterItsCalls(t *testing.T) {
	_, collection := setUp(t)
	fds, goroutines := countInProc("fd"), runtime.NumGoroutine()
	client := connect(kho.WithLog(func(kho.Event) {}))
	must(client.Scan(collection, kho.ScanOptions{}).Next(background))
	resume := pauseNodes(t)
	put := submit(background, 1, func(ctx context.Context, _ int) error {
		return errorOf(client.Put(ctx, collection, key, value))
	})
	client = nil
	runtime.GC()
	runtime.GC()
	resume()
	expect(t, <-put, nil)
	eventually(t, "the client's descriptors and goroutines are gone", func() bool {
		return countInProc("fd") <= fds && runtime.NumGoroutine() <= goroutines
	})
}

// Thousands of calls wait for paused nodes, and then complete at once.
func TestThreadsDoNotGrowWithCalls(t *testing.T) {
	client, collection := setUp(t)
	limit := countInProc("task") + runtime.GOMAXPROCS(0) + 4
	resume := pauseNodes(t)
	results := submit(background, 2000, func(ctx context.Context, i int) error {
		return errorOf(client.Put(ctx, collection, numbered(i), value))
	})
	resume()
	for i := 0; i < cap(results); i++ {
		expect(t, <-results, nil)
	}
	if threads := countInProc("task"); threads > limit {
		t.Errorf("the process has %d threads, but should have at most %d", threads, limit)
	}
}

// Only a few calls fit at once. The others wait, and each gets its own result.
func TestBackpressureDelaysCalls(t *testing.T) {
	client, collection := setUp(t, kho.WithOption("inflight_bytes_max", "16K"))
	results := start(100, func(i int) error {
		written := bytes.Repeat(numbered(i), 1000)
		items := []kho.Item{{Key: key, Value: value}, {Key: numbered(i), Value: written}}
		if _, err := client.PutBatch(background, collection, items); err != nil {
			return err
		}
		record, err := client.Get(background, collection, numbered(i))
		if err == nil && !bytes.Equal(record.Value, written) {
			return fmt.Errorf("record %d has another record's value", i)
		}
		return err
	})
	for i := 0; i < cap(results); i++ {
		expect(t, <-results, nil)
	}
}

// The log function blocks while the client opens and works, and then closes that client.
func TestLogMayBlockAndUseTheClient(t *testing.T) {
	clients, events := make(chan *kho.Client, 1), make(chan kho.Event, 1)
	// With the usual options, it could share a host relay that has already reported its map.
	client, _ := setUp(t, kho.WithOption("actor", "log"), kho.WithLog(func(event kho.Event) {
		if client, first := <-clients; first {
			client.Close()
			events <- event
		}
	}))
	clients <- client
	close(clients)
	eventually(t, "an event is logged", func() bool { return len(events) > 0 })
	event := <-events
	if event.Name != "map_changed" || event.Level != kho.LevelInfo || event.Message == "" ||
		event.Time.Year() < 2020 {
		t.Errorf("the first event should report the map, but is %+v", event)
	}
}

func TestCollectionReportsItsQuota(t *testing.T) {
	client, name := setUp(t)
	limited := kho.Collection{Name: name + ".quota", QuotaBytes: 20 << 30}
	expect(t, client.CreateCollection(background, limited), nil)
	quotas := map[string]uint64{}
	for _, collection := range must(client.Collections(background)) {
		quotas[collection.Name] = collection.QuotaBytes
	}
	if quotas[limited.Name] != limited.QuotaBytes || quotas[name] != 0 {
		t.Fatalf("the quotas are %v", quotas)
	}
}

func TestCollectionReportsCompression(t *testing.T) {
	client, name := setUp(t)
	cold := kho.Collection{Name: name + ".z", Compression: kho.CompressionZstd}
	expect(t, client.CreateCollection(background, cold), nil)
	for _, c := range must(client.Collections(background)) {
		if (c.Compression == kho.CompressionZstd) != (c.Name == cold.Name) {
			t.Fatalf("the settings are %+v", c)
		}
	}
}

func TestCollectionReportsAudit(t *testing.T) {
	client, name := setUp(t)
	expect(t, client.CreateCollection(background, kho.Collection{Name: name + ".u", Unaudited: true}), nil)
	for _, c := range must(client.Collections(background)) {
		if c.Unaudited != (c.Name == name+".u") && c.Name != "kho.health" {
			t.Fatalf("the settings are %+v", c)
		}
	}
}
