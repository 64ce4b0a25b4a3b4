//go:build linux && cgo

// This file has the calls that write and read records by key.

package kho

import (
	"context"
	"errors"
	"fmt"
	"math"
	"regexp"
	"strconv"
	"sync"
	"time"
)

// An Item is a record to be written. Name the fields in literals, because more may be added.
type Item struct {
	Key   []byte // 1 to MaxKeySize bytes
	Value []byte // 0 to MaxValueSize bytes; a write refuses nil, so use []byte{} for an empty value

	If Condition
	// Expires is when the record expires, rounded up to seconds. The zero value is never, and any
	// other must be between now and 2106. It needs the collection's Expiry. An expired record stays
	// readable until the repair daemon has deleted it.
	Expires time.Time

	// Update and Resolve set this. libkho then resolves any doubt, and Expires may have passed.
	resolves bool
}

// expiresSeconds returns the expiry time in libkho's form.
func (item *Item) expiresSeconds() int64 {
	if item.Expires.IsZero() {
		return 0
	}
	return item.Expires.Add(time.Second - 1).Unix()
}

// checkItems rejects the mistakes that libkho could not see. A nil value usually comes from a read
// that returned no value, and would blank the record.
func checkItems(c *call) error {
	needsValue := (c.op == opPut || c.op == opAppend) && c.token == nil
	for i := range c.items {
		item := &c.items[i]
		if needsValue && item.Value == nil {
			return errorf(ErrInvalid, "a value is nil; use []byte{} to store an empty value")
		}
		if s := item.expiresSeconds(); !item.Expires.IsZero() && (s <= 0 || s > math.MaxUint32) {
			return errorf(ErrInvalid, "invalid expiry time %v: use a time from now to 2106", item.Expires)
		}
	}
	return nil
}

// A Condition says when a put or a delete is applied. The zero value is always true. A write whose
// condition is false fails with a [*ChangedError].
type Condition struct {
	set     bool
	version Version
}

// IfVersion is true if the key's record has this version. The zero version stands for no record.
func IfVersion(version Version) Condition { return Condition{true, version} }

// IfAbsent is true if the key has no record, which includes a key that was deleted.
func IfAbsent() Condition { return IfVersion(Version{}) }

// A Version orders the writes to one key: by Counter, then by Writer.
type Version struct {
	Counter uint64
	Writer  uint32
}

// String returns the form that 'kho stat' prints.
func (v Version) String() string { return fmt.Sprintf("%d-%08x", v.Counter, v.Writer) }

var versionPattern = regexp.MustCompile(`^([0-9]+)-([0-9a-fA-F]{8})$`)

// ParseVersion reverses [Version.String], and fails with [ErrInvalid] for any other text.
func ParseVersion(text string) (Version, error) {
	if match := versionPattern.FindStringSubmatch(text); match != nil {
		writer, _ := strconv.ParseUint(match[2], 16, 32)
		if counter, err := strconv.ParseUint(match[1], 10, 63); err == nil {
			return Version{counter, uint32(writer)}, nil
		}
	}
	return Version{}, errorf(ErrInvalid, "invalid version %q: use the form of 'kho stat'", text)
}

// A Record is the result of writing or reading one record. The caller owns its memory.
type Record struct {
	Key     []byte // the slice that the caller passed, if it passed a key
	Value   []byte // nil unless the value was read
	Length  int    // the size of the stored value in bytes; set by all reads
	Version Version
	Hash    [16]byte  // the XXH3-128 of the value; not set by deletes
	Expires time.Time // set by all reads; the zero value is never
	Deleted bool      // a feed reports a deletion, or Update has made one

	// Err is nil, an *Error, a *ChangedError or an *InDoubtError. If it is not nil, no other field
	// but Key is set.
	Err error
}

// failed reports whether the record makes its batch fail. An absent key does not.
func (r *Record) failed() bool { return r.Err != nil && !errors.Is(r.Err, ErrNotFound) }

// Put stores value under key, and returns the version written. The value must not be nil. The error
// may be an [*InDoubtError].
func (c *Client) Put(ctx context.Context, collection string, key, value []byte) (Record, error) {
	return c.single(ctx, opPut, collection, Item{Key: key, Value: value}, nil)
}

// PutItem works like [Client.Put], with the item's condition and expiry time.
func (c *Client) PutItem(ctx context.Context, collection string, item Item) (Record, error) {
	return c.single(ctx, opPut, collection, item, nil)
}

// Append stores value under a new 16-byte key, and returns that key and the version written. It
// normally takes one round trip, whereas Put takes two. The error may be an [*InDoubtError].
func (c *Client) Append(ctx context.Context, collection string, value []byte) (Record, error) {
	return c.single(ctx, opAppend, collection, Item{Value: value}, nil)
}

// Delete deletes a record, and succeeds if the key is absent. The error may be an [*InDoubtError].
func (c *Client) Delete(ctx context.Context, collection string, key []byte) (Record, error) {
	return c.single(ctx, opDelete, collection, Item{Key: key}, nil)
}

// DeleteItem works like [Client.Delete], with the item's condition.
func (c *Client) DeleteItem(ctx context.Context, collection string, item Item) (Record, error) {
	return c.single(ctx, opDelete, collection, item, nil)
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

// DeleteItems works like [Client.DeleteBatch], with each item's condition.
func (c *Client) DeleteItems(ctx context.Context, collection string, items []Item) ([]Record, error) {
	return c.batch(ctx, opDelete, collection, items)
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
	return call.records, batchError(call.records)
}

// batchError returns a [*BatchError] if any record has failed, and otherwise nil.
func batchError(records []Record) error {
	for i := range records {
		if records[i].failed() {
			return &BatchError{Records: records}
		}
	}
	return nil
}
