//go:build linux && cgo

// This file has the client's life cycle, and the calls that do not concern records.

package kho

import (
	"context"
	"math"
	"runtime"
	"time"
)

// A Client is a connection to a cluster. Any number of goroutines may use it at once.
type Client struct {
	// The queue's goroutines do not refer to the Client, so a forgotten one can be finalized.
	queue *queue
	turns turns
}

// An Option configures a client in [Open].
type Option func(*config)

type config struct {
	options []namedOption
	log     func(Event)
}

type namedOption struct{ name, value string }

// WithOption sets one of the options that libkho's options.h lists, such as "deadline_ms",
// "inflight_bytes_max" or "zone". Open fails with [ErrInvalid] if libkho rejects it.
func WithOption(name, value string) Option {
	return func(c *config) { c.options = append(c.options, namedOption{name, value}) }
}

// WithLog passes the client's log events to log, in order, on a goroutine of their own. The
// function may use the client, and may still run after [Client.Close] has returned. If it falls 256
// events behind, further events are dropped.
func WithLog(log func(Event)) Option {
	return func(c *config) { c.log = log }
}

type actorKey struct{}

// WithActor returns a context whose calls name the official and the case for which the service
// acts. The audit log records the actor, which has at most 255 bytes and no control characters. A
// scan or a feed keeps the actor of its first page.
func WithActor(ctx context.Context, actor string) context.Context {
	return context.WithValue(ctx, actorKey{}, actor)
}

// An Event is a change that a service should log, such as the loss of a node. It never contains a
// key or a value.
type Event struct {
	Time    time.Time
	Level   Level
	Name    string // the stable name of the kind of event, such as "node_down"
	Node    string // the node concerned, or empty
	Cause   Code   // 0 if there is none
	Message string // a sentence for people
}

// A Level is the severity of an [Event].
type Level int

// The levels have the values of those in log/slog, so slog.Level(event.Level) converts one.
const (
	LevelInfo    Level = 0
	LevelWarning Level = 4
	LevelError   Level = 8
)

// Open connects to a cluster and waits for its map. cluster lists seed addresses, as in
// "HOST:PORT,HOST:PORT", and one reachable seed is enough. If it is empty, KHO_CLUSTER applies, and
// KHO_CERTS and KHO_RELAY are the defaults of the options "certs" and "relay". The context applies
// only to this call. The caller must close the client.
//
// The error is [ErrLibrary] if libkho cannot be loaded, and [ErrInvalid] for a wrong option.
// Otherwise it explains why no seed could be used.
func Open(ctx context.Context, cluster string, options ...Option) (*Client, error) {
	var config config
	if cluster != "" {
		config.options = []namedOption{{"cluster", cluster}}
	}
	for _, option := range options {
		if option != nil {
			option(&config)
		}
	}

	queue, err := openQueue(&config)
	if err != nil {
		return nil, err
	}
	c := &Client{queue: queue}
	runtime.SetFinalizer(c, func(c *Client) { c.queue.shutdown() })

	// Opening the queue does not wait for the cluster. This call reports a wrong address early.
	if err := c.do(ctx, &call{op: opConnect}); err != nil {
		c.Close()
		return nil, err
	}
	return c, nil
}

// Close lets the calls in flight end, waits until each acknowledged write has reached all replicas
// or its deadline, and frees the client. Later calls, and those that were waiting for room, fail
// with [ErrClosed]. Close may be called repeatedly and concurrently, and always returns nil.
func (c *Client) Close() error {
	if c != nil && c.queue != nil {
		c.queue.shutdown()
		<-c.queue.destroyed
	}
	return nil
}

// prepare checks a call, and gives it the context and its actor.
func (c *Client) prepare(ctx context.Context, call *call) error {
	if c == nil || c.queue == nil {
		return errorf(ErrClosed, "the client was never opened; create it with Open")
	}
	if ctx == nil {
		return errorf(ErrInvalid, "the context is nil; pass context.Background() instead")
	}

	if err := checkString("collection name", call.collection); err != nil {
		return err
	}
	if err := checkItems(call); err != nil {
		return err
	}

	if actor, ok := ctx.Value(actorKey{}).(string); ok {
		if err := checkString("actor", actor); err != nil {
			return err
		}
		call.actor = cString(actor)
	}
	call.ctx = ctx
	return nil
}

// do performs a call, and returns an error if it failed as a whole.
func (c *Client) do(ctx context.Context, call *call) error {
	if err := c.prepare(ctx, call); err != nil {
		return err
	}
	c.queue.run(call)
	runtime.KeepAlive(c)
	if call.err != nil {
		return call.err
	}
	return nil
}

// Flush waits until all earlier writes of this client are on all replicas, not only on a majority.
// It fails with [ErrUnavailable] if the client has given up on a replica; 'kho repair' then copies
// the missing writes.
func (c *Client) Flush(ctx context.Context) error {
	return c.do(ctx, &call{op: opFlush})
}

// Compression says how the nodes compress a collection's small records in the background.
type Compression int32

// The values are those of enum kho_compression. A later libkho may report others.
const (
	CompressionLZ4  Compression = iota // the default, with the fastest reads from disk
	CompressionZstd                    // less disk space, for more CPU time
)

// A Collection is a named set of records.
type Collection struct {
	Name string // 1 to 64 of a-z 0-9 . _ -
	// Separator is empty or one byte. Keys that are equal up to its first occurrence share a
	// partition.
	Separator string
	Replicas  int // 0 selects the cluster's default
	// QuotaBytes is the approximate size of the records at which puts begin to fail with
	// [ErrQuota]. 0 means no quota.
	QuotaBytes uint64
	// Unaudited leaves accesses to the records out of a secured cluster's audit log.
	Unaudited bool
	// Objects makes it hold objects (see [Client.CreateObject]) instead of records.
	Objects bool
	// Compression can be changed later with 'kho collection set'.
	Compression Compression

	// The periods are rounded up to seconds. A period below one day is refused with [ErrInvalid].
	Expiry      bool          // whether an Item may set Expires
	Retention   time.Duration // records expire this long after they were written; 0 is never
	KeepDeletes time.Duration // how long a feed's cursor stays valid; 0 is the minimum, one day

	// LockedFor is how long after its write a record can be neither replaced, deleted nor erased.
	// Such a call fails with [ErrLocked], but a put of the same value succeeds. The time is rounded
	// up to seconds, and can never be shortened. 0 means no lock.
	LockedFor time.Duration
}

// CreateCollection creates a collection, or fails with [ErrCollectionExists]. After a timeout or a
// cancellation, or if nodes were unreachable, the collection may have been created nonetheless.
// Other clients may need a second to learn of it.
func (c *Client) CreateCollection(ctx context.Context, collection Collection) error {
	if len(collection.Separator) > 1 {
		return errorf(ErrInvalid, "invalid separator %q: use one byte or none", collection.Separator)
	}
	if collection.Replicas < 0 || collection.Replicas > math.MaxInt32 {
		return errorf(ErrInvalid, "invalid number of replicas %d: use 0 for the cluster's default",
			collection.Replicas)
	}
	for _, period := range []time.Duration{collection.Retention, collection.KeepDeletes, collection.LockedFor} {
		if period < 0 || period > math.MaxUint32*time.Second {
			return errorf(ErrInvalid, "invalid period %v: use 0 to 136 years", period)
		}
	}
	return c.do(ctx, &call{op: opCreateCollection, collection: collection.Name, settings: &collection})
}

// Collections returns the collections in the newest cluster map that is reachable.
func (c *Client) Collections(ctx context.Context) ([]Collection, error) {
	call := &call{op: opCollections}
	err := c.do(ctx, call)
	return call.collections, err
}

// Counters returns this client's counters by name, such as "put.applied" or "node.a.connected".
// It does no I/O. client/doc/connections.md in kho's repository lists the names.
func (c *Client) Counters(ctx context.Context) (map[string]uint64, error) {
	call := &call{op: opCounters}
	err := c.do(ctx, call)
	return call.counters, err
}
