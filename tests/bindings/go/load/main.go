// This program measures the Go binding's throughput and its use of resources.
// tests/bindings/python/run describes its arguments and its output.
package main

import (
	"context"
	"encoding/json"
	"log"
	"os"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"kho.example/kho"
)

const (
	keyBytes   = 12
	valueBytes = 300
)

type sample struct {
	Calls    int `json:"calls"`
	RSSBytes int `json:"rss_bytes"`
	FDs      int `json:"fds"`
	Threads  int `json:"threads"`
}

func takeSample(calls int) sample {
	pages := must(strconv.Atoi(strings.Fields(string(must(os.ReadFile("/proc/self/statm"))))[1]))
	return sample{
		Calls:    calls,
		RSSBytes: pages * os.Getpagesize(),
		FDs:      len(must(os.ReadDir("/proc/self/fd"))),
		Threads:  len(must(os.ReadDir("/proc/self/task"))),
	}
}

// A worker makes one call at a time, and reuses its buffers.
type worker struct {
	client     *kho.Client
	collection string
	values     []byte
	keys       [][]byte
	items      []kho.Item
}

// prepare fills in the records of the call with this number.
func (w *worker) prepare(call int) {
	for i, key := range w.keys {
		record := call*len(w.keys) + i
		offset := record % (len(w.values) / valueBytes) * valueBytes
		w.items[i] = kho.Item{Key: key, Value: w.values[offset : offset+valueBytes]}
		for digit := keyBytes - 1; digit >= 0; digit-- {
			key[digit] = byte('0' + record%10)
			record /= 10
		}
	}
}

func (w *worker) put(ctx context.Context) {
	if len(w.items) == 1 {
		must(w.client.Put(ctx, w.collection, w.items[0].Key, w.items[0].Value))
	} else {
		must(w.client.PutBatch(ctx, w.collection, w.items))
	}
}

func (w *worker) get(ctx context.Context) {
	if len(w.keys) == 1 {
		check(must(w.client.Get(ctx, w.collection, w.keys[0])))
	} else {
		for _, record := range must(w.client.GetBatch(ctx, w.collection, w.keys)) {
			check(record)
		}
	}
}

func check(record kho.Record) {
	if len(record.Value) != valueBytes {
		log.Fatalf("record %s has %d bytes (error: %v)", record.Key, len(record.Value), record.Err)
	}
}

func main() {
	operations := map[string]func(*worker, context.Context){"put": (*worker).put, "get": (*worker).get}
	if len(os.Args) != 8 || operations[os.Args[3]] == nil {
		log.Fatal("usage: load CLUSTER COLLECTION put|get IN_FLIGHT BATCH CALLS VALUES_FILE")
	}
	operation := operations[os.Args[3]]
	inFlight := must(strconv.Atoi(os.Args[4]))
	batch := must(strconv.Atoi(os.Args[5]))
	calls := must(strconv.Atoi(os.Args[6]))
	values := must(os.ReadFile(os.Args[7]))
	ctx := context.Background()
	var options []kho.Option
	if certs := os.Getenv("KHO_CERTS"); certs != "" {
		options = append(options, kho.WithOption("certs", certs))
	}
	if size := os.Getenv("LOAD_RETAINED_MAX"); size != "" {
		options = append(options, kho.WithOption("retained_bytes_max", size))
	}
	client := must(kho.Open(ctx, os.Args[1], options...))
	defer client.Close()

	// The worker that completes the warm-up, or a fifth of the run, takes a sample. No worker pauses.
	warmUp := calls / 4
	var (
		started, completed atomic.Int64
		samples            [6]sample
		times              [6]time.Time
		workers            sync.WaitGroup
	)
	observe := func(completed int) {
		for i := range samples {
			if completed == warmUp+calls*i/5 {
				times[i], samples[i] = time.Now(), takeSample(completed-warmUp)
			}
		}
	}
	observe(0)
	for i := 0; i < inFlight; i++ {
		w := &worker{client: client, collection: os.Args[2], values: values,
			items: make([]kho.Item, batch)}
		for range w.items {
			w.keys = append(w.keys, make([]byte, keyBytes))
		}
		workers.Add(1)
		go func() {
			defer workers.Done()
			for {
				call := int(started.Add(1)) - 1
				if call >= warmUp+calls {
					return
				}
				w.prepare(call)
				operation(w, ctx)
				observe(int(completed.Add(1)))
			}
		}()
	}
	workers.Wait()

	must(os.Stdout.Write(append(must(json.Marshal(map[string]any{
		"records_per_second": float64(calls*batch) / times[5].Sub(times[0]).Seconds(),
		"samples":            samples,
	})), '\n')))
}

func must[T any](value T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return value
}
