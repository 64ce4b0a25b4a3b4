//go:build cgo

// This file has the calls that write and read records by key, and resolves writes that are in doubt.

package kho

import (
	"context"
	"errors"
	"math/rand"
	"sync"
	"time"
)

// An Item is a record to be written. Name the fields in literals, because more may be added.
type Item struct {
	Key   []byte // 1 to 1,024 bytes
	Value []byte // 0 to 16 MiB
}

// A Version orders the writes to one key: by Counter, then by Writer.
type Version struct {
	Counter uint64
	Writer  uint32
}

// A Record is the result of writing or reading one record. The caller owns its memory.
type Record struct {
	Key     []byte // the slice that the caller passed, if it passed a key
	Value   []byte // nil unless the value was read
	Length  int    // the size of the stored value in bytes; set by all reads
	Version Version
	Hash    [16]byte // the XXH3-128 of the value; not set by deletes

	// Err is nil, an *Error or an *InDoubtError. If it is not nil, no other field but Key is set.
	Err error
}

// failed reports whether the record makes its batch fail. An absent key does not.
func (r *Record) failed() bool { return r.Err != nil && !errors.Is(r.Err, ErrNotFound) }

// Put stores value under key, and returns the version written. The error may be an [*InDoubtError].
func (c *Client) Put(ctx context.Context, collection string, key, value []byte) (Record, error) {
	return c.single(ctx, opPut, collection, Item{Key: key, Value: value}, nil)
}

// Append stores value under a new 16-byte key, and returns that key and the version written. It
// takes one round trip, whereas Put takes two. The error may be an [*InDoubtError].
func (c *Client) Append(ctx context.Context, collection string, value []byte) (Record, error) {
	return c.single(ctx, opAppend, collection, Item{Value: value}, nil)
}

// Delete deletes a record, and succeeds if the key is absent. The error may be an [*InDoubtError].
func (c *Client) Delete(ctx context.Context, collection string, key []byte) (Record, error) {
	return c.single(ctx, opDelete, collection, Item{Key: key}, nil)
}

// Get reads the newest value of key. It fails with [ErrNotFound] if the key is absent.
func (c *Client) Get(ctx context.Context, collection string, key []byte) (Record, error) {
	return c.single(ctx, opGet, collection, Item{Key: key}, nil)
}

// Stat works like [Client.Get], but returns only the value's length, version and hash.
func (c *Client) Stat(ctx context.Context, collection string, key []byte) (Record, error) {
	return c.single(ctx, opStat, collection, Item{Key: key}, nil)
}

// PutBatch stores up to 65,536 records, and returns one result per item, in order. A batch is not
// atomic. Items with equal keys are applied in order.
//
// If any record fails, PutBatch returns all results and a [*BatchError]. After any other error,
// there are no results and nothing was written.
func (c *Client) PutBatch(ctx context.Context, collection string, items []Item) ([]Record, error) {
	return c.batch(ctx, opPut, collection, items)
}

// AppendBatch stores each value under a new key. Results and errors are as for [Client.PutBatch].
func (c *Client) AppendBatch(ctx context.Context, collection string, values [][]byte) ([]Record, error) {
	items := make([]Item, len(values))
	for i, value := range values {
		items[i].Value = value
	}
	return c.batch(ctx, opAppend, collection, items)
}

// DeleteBatch deletes records. Results and errors are as for [Client.PutBatch].
func (c *Client) DeleteBatch(ctx context.Context, collection string, keys [][]byte) ([]Record, error) {
	return c.batch(ctx, opDelete, collection, keyItems(keys))
}

// GetBatch reads records. Results and errors are as for [Client.PutBatch], except that an absent
// key does not make the batch fail: only the Err of its record is [ErrNotFound].
func (c *Client) GetBatch(ctx context.Context, collection string, keys [][]byte) ([]Record, error) {
	return c.batch(ctx, opGet, collection, keyItems(keys))
}

// StatBatch works like [Client.GetBatch], but does not return the values.
func (c *Client) StatBatch(ctx context.Context, collection string, keys [][]byte) ([]Record, error) {
	return c.batch(ctx, opStat, collection, keyItems(keys))
}

func keyItems(keys [][]byte) []Item {
	items := make([]Item, len(keys))
	for i, key := range keys {
		items[i].Key = key
	}
	return items
}

var singleCalls = sync.Pool{New: func() any { return new(call) }}

func (c *Client) single(ctx context.Context, op opcode, collection string, item Item, token *Token) (Record, error) {
	one := singleCalls.Get().(*call)
	one.op, one.collection, one.item[0], one.token = op, collection, item, token
	one.items, one.records = one.item[:], one.record[:]
	err := c.do(ctx, one)
	record := one.record[0]
	if err != nil {
		record = Record{Key: item.Key, Err: err}
	}
	*one = call{completed: one.completed}
	singleCalls.Put(one)
	return record, record.Err
}

func (c *Client) batch(ctx context.Context, op opcode, collection string, items []Item) ([]Record, error) {
	if len(items) == 0 {
		return nil, nil
	}
	call := &call{op: op, collection: collection, items: items}
	if err := c.do(ctx, call); err != nil {
		return nil, err
	}
	for i := range call.records {
		if call.records[i].failed() {
			return call.records, &BatchError{Records: call.records}
		}
	}
	return call.records, nil
}

const (
	resolveTimeout  = 10 * time.Second
	resolvePauseMin = 20 * time.Millisecond
	resolvePauseMax = time.Second
)

var writeOpcodes = map[Operation]opcode{OpPut: opPut, OpAppend: opAppend, OpDelete: opDelete}

// Resolve retries a write that is in doubt, with pauses, until it is applied. The write keeps its
// version, so it takes effect only once and never replaces a newer write. If the context has no
// deadline, Resolve gives up after 10 seconds.
//
// If the context ends first, the error is again an [*InDoubtError], and Resolve may be repeated.
// The error has that type too if retries cannot help. After [ErrClosed], use another client. After
// [ErrStale] or [ErrConflict], read the key and decide whether to write it again. Any other type of
// error, such as [ErrToken], means that the argument does not describe a write that was in doubt.
func (c *Client) Resolve(ctx context.Context, write *InDoubtError) (Record, error) {
	if ctx == nil || write == nil || writeOpcodes[write.Operation] == 0 {
		err := errorf(ErrInvalid, "resolve needs a context, and a put, append or delete in doubt")
		return Record{Err: err}, err
	}
	if _, ok := ctx.Deadline(); !ok {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, resolveTimeout)
		defer cancel()
	}
	op, item, token := writeOpcodes[write.Operation], Item{Key: write.Key, Value: write.Value}, write.Token
	latest := *write
	latest.cause, latest.contextErr = nil, nil
	for pause := resolvePauseMin; contextError(ctx) == nil; pause *= 2 {
		record, err := c.single(ctx, op, write.Collection, item, &token)
		switch failure := err.(type) {
		case nil:
			return record, nil
		case *InDoubtError:
			latest.cause = failure.cause
			if !failure.cause.Retryable {
				return record, err
			}
		case *Error: // This attempt was not sent, which leaves the earlier ones in doubt.
			switch failure.Code {
			case ErrToken, ErrInvalid, ErrKeySize, ErrValueSize, ErrCollectionName:
				return record, err
			case ErrClosed:
				latest.cause = failure
				return Record{Key: write.Key, Err: &latest}, &latest
			}
		}
		if pause > resolvePauseMax {
			pause = resolvePauseMax
		}
		// The pause varies, so that writes which failed together do not retry together.
		timer := time.NewTimer(pause/2 + time.Duration(rand.Int63n(int64(pause/2))))
		select {
		case <-timer.C:
		case <-ctx.Done():
			timer.Stop()
		}
	}
	latest.contextErr = contextError(ctx)
	return Record{Key: write.Key, Err: &latest}, &latest
}
