// These tests cover what the conformance suite cannot express. They need a healthy cluster at
// KHO_CLUSTER, and its nodes' process ids in KHO_NODE_PIDS. This file has their helpers.
package tests

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"runtime"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"kho.example/kho"
)

var (
	background = context.Background()
	cluster    = os.Getenv("KHO_CLUSTER")
	certs      = kho.WithOption("certs", os.Getenv("KHO_CERTS"))
	key, value = []byte("key"), []byte("value")
)

// must panics on an error, because Go cannot pass t together with the results of a call.
func must[T any](result T, err error) T {
	if err != nil {
		panic(err)
	}
	return result
}

func errorOf[T any](_ T, err error) error { return err }

// expect checks that err matches all targets. The target nil means success.
func expect(t *testing.T, err error, targets ...error) {
	t.Helper()
	for _, target := range targets {
		if !errors.Is(err, target) {
			t.Fatalf("the error is '%v', but should match '%v'", err, target)
		}
	}
}

// connect opens a client whose calls wait for paused nodes.
func connect(options ...kho.Option) *kho.Client {
	return must(kho.Open(background, cluster, append([]kho.Option{
		certs,
		kho.WithOption("deadline_ms", "100000"),
		kho.WithOption("unavailable_after_ms", "100000"),
	}, options...)...))
}

// setUp returns a client that is closed after the test, and a new collection.
func setUp(t *testing.T, options ...kho.Option) (*kho.Client, string) {
	client := connect(options...)
	t.Cleanup(func() { client.Close() })
	name := fmt.Sprintf("go.%d", time.Now().UnixNano())
	expect(t, client.CreateCollection(background, kho.Collection{Name: name}), nil)
	must(client.Put(background, name, key, value)) // This also waits for the connections.
	expect(t, client.Flush(background), nil)
	return client, name
}

// eventually collects garbage until the condition holds.
func eventually(t *testing.T, what string, condition func() bool) {
	t.Helper()
	for start := time.Now(); !condition(); time.Sleep(5 * time.Millisecond) {
		if time.Since(start) > time.Minute {
			t.Fatalf("gave up waiting until %s", what)
		}
		runtime.GC()
	}
}

// pauseNodes stops all nodes until resume is called or the test ends.
func pauseNodes(t *testing.T) (resume func()) {
	pids := strings.Fields(os.Getenv("KHO_NODE_PIDS"))
	if len(pids) == 0 {
		t.Fatal("KHO_NODE_PIDS is not set")
	}
	signal := func(signal syscall.Signal) {
		for _, pid := range pids {
			expect(t, syscall.Kill(must(strconv.Atoi(pid)), signal), nil)
		}
	}
	resume = func() { signal(syscall.SIGCONT) }
	t.Cleanup(resume)
	signal(syscall.SIGSTOP)
	for _, pid := range pids {
		eventually(t, "a node has stopped", func() bool {
			for _, task := range must(filepath.Glob("/proc/" + pid + "/task/*/stat")) {
				if stat, err := os.ReadFile(task); err == nil && !bytes.Contains(stat, []byte(") T ")) {
					return false
				}
			}
			return true
		})
	}
	return resume
}

// start runs f on count goroutines, and returns a channel with their results.
func start(count int, f func(i int) error) <-chan error {
	results := make(chan error, count)
	for i := 0; i < count; i++ {
		go func(i int) { results <- f(i) }(i)
	}
	return results
}

// A watchedContext reports when a call has been submitted: only then does the call ask for Done.
type watchedContext struct {
	context.Context
	submitted chan struct{}
}

func (c watchedContext) Done() <-chan struct{} {
	select {
	case c.submitted <- struct{}{}:
	default:
	}
	return c.Context.Done()
}

// submit works like start, but returns only when each goroutine has submitted its one call.
func submit(ctx context.Context, count int, f func(ctx context.Context, i int) error) <-chan error {
	watched := watchedContext{ctx, make(chan struct{}, count)}
	results := start(count, func(i int) error { return f(watched, i) })
	for i := 0; i < count; i++ {
		<-watched.submitted
	}
	return results
}

// interrupt cancels a call as soon as it has been submitted, and returns its error.
func interrupt(f func(ctx context.Context) error) error {
	ctx, cancel := context.WithCancel(background)
	result := submit(ctx, 1, func(ctx context.Context, _ int) error { return f(ctx) })
	cancel()
	return <-result
}

func countInProc(directory string) int {
	return len(must(filepath.Glob("/proc/self/" + directory + "/*")))
}

func numbered(i int) []byte { return []byte(strconv.Itoa(i)) }
