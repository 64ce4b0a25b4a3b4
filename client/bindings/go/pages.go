//go:build linux && cgo

// This file has listings and scans, which read a whole collection page by page.

package kho

import (
	"context"
	"runtime"
	"sync"
)

const defaultPageSize = 1000

// A Cursor is a position in a listing. The zero value is the start. A cursor is plain bytes, and
// remains valid in other processes and while the cluster grows.
type Cursor [16]byte

// ListOptions configure a listing. The zero value lists all keys.
type ListOptions struct {
	From       Cursor // where a listing in hash order begins
	PageSize   int    // the approximate number of records per page, up to 65,536; 0 selects 1,000
	WithValues bool   // whether to read the values too
	Limit      int    // the most records to list; 0 lists all

	// The remaining options are for [Client.ListGroup]. An empty key does not apply.
	Start     []byte // the lowest key to list
	End       []byte // only the keys below this one are listed
	After     []byte // the last key of an earlier listing, to continue it
	Reverse   bool   // whether to list in descending order
	Unordered bool   // list in hash order; in key order, the nodes read the whole group for the first page
}

// A Listing iterates over the pages of a collection in hash order, or of a group in key order. It
// is not a snapshot, but a record that existed at its start and is not deleted appears exactly once.
// It holds no resources. Its methods may be called concurrently, and then run one at a time.
type Listing struct {
	client     *Client
	collection string
	ordered    bool

	mu      sync.Mutex
	options ListOptions // Limit falls with each page
	group   []Item      // nil, or the group's key; in key order, also Start, End and After
	next    Cursor
	done    bool
}

// List prepares a listing of a collection. [Listing.Next] reports any error.
func (c *Client) List(collection string, options ListOptions) *Listing {
	if options.PageSize == 0 {
		options.PageSize = defaultPageSize
	}
	return &Listing{client: c, collection: collection, options: options, next: options.From}
}

// ListGroup works like [Client.List], but returns only the keys that equal key up to the
// collection's separator. With the separator "/", the key "42" selects "42" and "42/name", but not
// "421/name". The records are in key order, and a page fails with [ErrDamaged] if a record that may
// belong to it is lost.
func (c *Client) ListGroup(collection string, key []byte, options ListOptions) *Listing {
	l := c.List(collection, options)
	keys := [][]byte{key}
	if l.ordered = !options.Unordered; l.ordered {
		keys = append(keys, options.Start, options.End, options.After)
	}
	for _, key := range keys {
		l.group = append(l.group, Item{Key: append([]byte(nil), key...)})
	}
	return l
}

// Next returns the next page, which may be empty even if the listing is not done. A record that is
// damaged on every replica has no key, and its Err is [ErrDamaged]. Next then returns the page
// together with a [*BatchError]. After any other error, the listing has not advanced. In both cases,
// Next may be called again. Once the listing is done, all pages are empty.
func (l *Listing) Next(ctx context.Context) ([]Record, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.done {
		return nil, nil
	}

	o := &l.options
	switch {
	case o.PageSize < 0:
		return nil, errorf(ErrInvalid, "invalid page size %d: use 1 to 65,536", o.PageSize)
	case o.Limit < 0:
		return nil, errorf(ErrInvalid, "invalid limit %d: use 0 for all records", o.Limit)
	case l.ordered && o.From != Cursor{}:
		return nil, errorf(ErrInvalid, "continue a group with After, not with From")
	case !l.ordered && (o.Reverse || len(o.Start)+len(o.End)+len(o.After) > 0):
		return nil, errorf(ErrInvalid, "Start, End, After and Reverse need a group in key order")
	}

	call := &call{op: opList, collection: l.collection, cursor: l.next, limit: o.PageSize,
		withValues: o.WithValues, ordered: l.ordered, reverse: o.Reverse}
	if o.Limit > 0 && o.Limit < call.limit {
		call.limit = o.Limit
	}
	if l.group != nil {
		call.op, call.items = opListGroup, l.group
	}
	if err := l.client.do(ctx, call); err != nil {
		return nil, err
	}

	l.next, l.done = call.next, call.lastPage
	if o.Limit > 0 {
		o.Limit -= len(call.records)
		l.done = l.done || o.Limit == 0
	}

	// A listing in key order continues after the page's last key, which replaces After. Such a page
	// is empty only if it is the last one.
	if l.ordered && !l.done {
		l.group[3].Key = append([]byte(nil), call.records[len(call.records)-1].Key...)
	}
	return call.records, batchError(call.records)
}

// Done reports whether Next has returned the last page.
func (l *Listing) Done() bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.done
}

// Cursor returns the position of the next page, for ListOptions.From, if the listing is not done.
func (l *Listing) Cursor() Cursor {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.next
}

// ScanOptions configure a scan.
type ScanOptions struct {
	// MemoryMax limits the bytes that the scan needs besides its pages; 0 selects 1 GiB. With less
	// than 10 bytes per record of a shard, the scan reads that shard in several passes.
	MemoryMax int
}

// A Scan iterates over the pages of a collection with their values, in any order. It has the
// guarantees of a [Listing] and is many times faster, but cannot be resumed by another client. Its
// methods may be called concurrently, and then run one at a time.
type Scan struct {
	stream
	options ScanOptions
	done    bool
}

// Scan prepares a scan of a collection. [Scan.Next] reports any error. The caller must close the
// scan, unless it reads all pages.
func (c *Client) Scan(collection string, options ScanOptions) *Scan {
	s := &Scan{stream: c.newStream(collection), options: options}
	runtime.SetFinalizer(s, (*Scan).Close)
	return s
}

// Next works like [Listing.Next]. A page that fails or is cancelled skips no record, so Next may be
// called again. After Close, it fails with [ErrClosed].
func (s *Scan) Next(ctx context.Context) ([]Record, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	switch {
	case s.closed:
		return nil, errorf(ErrClosed, "the scan of %q is closed; start another", s.collection)
	case s.done:
		return nil, nil
	case s.options.MemoryMax < 0:
		return nil, errorf(ErrInvalid, "invalid MemoryMax %d: use 0 or more", s.options.MemoryMax)
	}

	call := &call{op: opScan, collection: s.collection, scan: s.id, limit: s.options.MemoryMax}
	if err := s.client.do(ctx, call); err != nil {
		return nil, err
	}

	if s.done = call.lastPage; s.done {
		s.free()
	}
	return call.records, batchError(call.records)
}

// Done reports whether Next has returned the last page.
func (s *Scan) Done() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.done
}

// Close frees the scan. It may be called repeatedly, and always returns nil.
func (s *Scan) Close() error { return s.close() }

// A stream is the part of a scan or a feed that libkho holds memory for.
type stream struct {
	client     *Client
	collection string

	mu     sync.Mutex
	id     uint64 // 0 unless libkho may hold memory for the stream
	closed bool
}

func (c *Client) newStream(collection string) stream {
	var id uint64
	if c != nil && c.queue != nil {
		id = c.queue.lastID.Add(1)
	}
	return stream{client: c, collection: collection, id: id}
}

func (s *stream) close() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.closed = true
	s.free()
	return nil
}

func (s *stream) free() {
	if s.id != 0 {
		s.client.queue.closeScan(s.id)
		s.id = 0
	}
}
