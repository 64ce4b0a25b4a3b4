//go:build cgo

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
	From       Cursor // where to begin
	PageSize   int    // the approximate number of records per page, up to 65,536; 0 selects 1,000
	WithValues bool   // whether to read the values too
}

// A Listing iterates over the pages of a collection, in the order of the keys' hashes. It is not a
// snapshot, but a record that existed at its start and is not deleted appears exactly once. It
// holds no resources. Its methods may be called concurrently, and then run one at a time.
type Listing struct {
	client     *Client
	collection string

	mu      sync.Mutex
	options ListOptions // From advances with each page
	done    bool
}

// List prepares a listing of a collection. [Listing.Next] reports any error.
func (c *Client) List(collection string, options ListOptions) *Listing {
	if options.PageSize == 0 {
		options.PageSize = defaultPageSize
	}
	return &Listing{client: c, collection: collection, options: options}
}

// Next returns the next page, which may be empty even if the listing is not done. A record that is
// damaged on every replica has no key, and its Err is [ErrDamaged]. After an error, the listing has
// not advanced, and Next may be called again. Once the listing is done, all pages are empty.
func (l *Listing) Next(ctx context.Context) ([]Record, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.done {
		return nil, nil
	}
	if l.options.PageSize < 0 {
		return nil, errorf(ErrInvalid, "invalid page size %d: use 1 to 65,536", l.options.PageSize)
	}
	call := &call{op: opList, collection: l.collection, cursor: l.options.From,
		limit: l.options.PageSize, withValues: l.options.WithValues}
	if err := l.client.do(ctx, call); err != nil {
		return nil, err
	}
	l.options.From, l.done = call.next, call.lastPage
	return call.records, nil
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
	return l.options.From
}

// ScanOptions configure a scan.
type ScanOptions struct {
	// MemoryMax limits the bytes that the scan needs besides its pages; 0 selects 512 MiB. With less
	// than 30 bytes per record of a shard, the scan reads that shard in several passes.
	MemoryMax int
}

// A Scan iterates over the pages of a collection with their values, in any order. It has the
// guarantees of a [Listing] and is many times faster, but cannot be resumed by another client. Its
// methods may be called concurrently, and then run one at a time.
type Scan struct {
	client     *Client
	collection string
	options    ScanOptions

	mu           sync.Mutex
	id           uint64 // 0 unless libkho may hold memory for the scan
	done, closed bool
}

// Scan prepares a scan of a collection. [Scan.Next] reports any error. The caller must close the
// scan, unless it reads all pages.
func (c *Client) Scan(collection string, options ScanOptions) *Scan {
	s := &Scan{client: c, collection: collection, options: options}
	if c != nil && c.queue != nil {
		s.id = c.queue.lastID.Add(1)
		runtime.SetFinalizer(s, (*Scan).Close)
	}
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
	return call.records, nil
}

// Done reports whether Next has returned the last page.
func (s *Scan) Done() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.done
}

// Close frees the scan. It may be called repeatedly, and always returns nil.
func (s *Scan) Close() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.closed = true
	s.free()
	return nil
}

func (s *Scan) free() {
	if s.id != 0 {
		s.client.queue.closeScan(s.id)
		s.id = 0
	}
}
