//go:build linux && cgo

// This file streams objects, on the handles of libkho's object.h. Their calls block in C, so each
// running one occupies a thread.

package kho

// #include "abi.h"
import "C"

import (
	"context"
	"io"
	"log"
	"math"
	"runtime"
	"sync"
	"sync/atomic"
	"time"
	"unsafe"
)

// ObjectInfo has the properties of an object.
type ObjectInfo struct {
	Name     string
	Size     int64
	ETag     string    // as in S3, without quotes
	Modified time.Time // by the writer's clock
	Expires  time.Time // the zero value is never
	Metadata map[string]string
}

// ObjectOptions apply to a write. If a condition is false, the error matches [ErrChanged].
type ObjectOptions struct {
	// Metadata has up to 8 KiB. Its names are stored in lower case. S3 shows standard headers such
	// as "content-type" under their names, and the others as user metadata.
	Metadata map[string]string
	IfETag   *string // the ETag that the current object must have
	IfAbsent bool    // the name must be free
	Expires  time.Time
}

// An object owns a handle, which keeps its queue from being destroyed.
type object struct {
	client  *Client
	subject call // names the failures, and has the context
	mu      sync.Mutex
	handle  *C.struct_abi_object // nil once it is closed
	stop    func()               // keeps the context from cancelling the handle
	warning *discardWarning      // nil until data has been written
}

// A discardWarning reports a writer whose data was neither committed nor aborted. It uses the standard
// logger, because a deferred Close hides its error, and the program may not listen to events. It does
// not name the object, because that name may identify a person.
type discardWarning struct{ collection string }

func (w *discardWarning) end(q *queue, intended bool) {
	if _, pending := q.uncommitted.LoadAndDelete(w); pending && !intended {
		log.Printf("kho: object_discarded: an object for collection '%s' was written but not committed; "+
			"call Commit to store it, or Abort to discard it", w.collection)
	}
}

// openObject creates a handle. A nil name selects the whole collection for a listing.
func (c *Client) openObject(subject call, name *string, options ObjectOptions) (*object, error) {
	// The item exists only so that prepare checks the expiry time.
	subject.items = []Item{{Value: []byte{}, Expires: options.Expires}}
	err := c.prepare(subject.ctx, &subject)

	var pinner runtime.Pinner // cgo forbids passing a struct that points to unpinned Go memory.
	defer pinner.Unpin()

	// The first error stays in err.
	text := func(what string, s *string) *C.char {
		if s == nil || err != nil {
			return nil
		}
		err = checkString(what, *s)
		copied := cString(*s)
		pinner.Pin(copied)
		return copied
	}

	request := C.struct_abi_object_request{
		collection: text("collection name", &subject.collection),
		name:       text("name", name),
		actor:      subject.actor,
		if_etag:    text("ETag", options.IfETag),
		expires_s:  C.uint32_t(subject.items[0].expiresSeconds()),
	}
	if options.IfAbsent {
		request.if_absent = 1
	}
	var pairs []*C.char
	for key, value := range options.Metadata {
		pairs = append(pairs, text("metadata", &key), text("metadata", &value))
	}
	if err != nil {
		return nil, err
	}
	request.metadata = &append(pairs, nil)[0]
	pinner.Pin(request.metadata)
	pinner.Pin(request.actor)

	handle, err := c.queue.openObject(&subject, &request)
	if err != nil {
		return nil, err
	}
	o := &object{client: c, subject: subject, handle: handle, stop: cancelObjectAfter(subject.ctx, handle)}

	// Closing may wait for the nodes, so it must not block the goroutine of all finalizers.
	runtime.SetFinalizer(o, func(o *object) { go o.close(false) })
	return o, nil
}

// close frees the handle, and reports whether it was open. It warns if it discards data, unless that
// is intended.
func (o *object) close(intended bool) bool {
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.handle == nil {
		return false
	}

	o.stop()
	if o.warning != nil {
		o.warning.end(o.client.queue, intended)
	}
	o.client.queue.closeObject(o.handle, intended)
	o.handle = nil
	return true
}

// run makes a call, and returns its count and the properties that it has given.
func (o *object) run(step objectStep) (int, ObjectInfo, error) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.handle == nil {
		return 0, ObjectInfo{}, errorf(ErrClosed, "the object is closed")
	}
	if contextError(o.subject.ctx) != nil {
		return 0, ObjectInfo{}, o.subject.failure(ErrCanceled, "")
	}

	status, from := step.run(o.handle)
	if status < 0 {
		return 0, ObjectInfo{}, o.subject.failure(Code(status), objectDetail(o.handle))
	}

	// From its first byte, an object that is never committed loses data, which deserves a
	// warning.
	if step.verb == objectWrite && len(step.bytes) > 0 && o.warning == nil {
		o.warning = &discardWarning{o.subject.collection}
		o.client.queue.uncommitted.Store(o.warning, nil)
	}

	if from == nil {
		return int(status), ObjectInfo{}, nil
	}
	info := ObjectInfo{Name: C.GoString(from.name), Size: int64(from.size), ETag: C.GoString(from.etag),
		Modified: time.UnixMilli(int64(from.time_ms)), Metadata: map[string]string{}}
	if from.expires_s != 0 {
		info.Expires = time.Unix(int64(from.expires_s), 0)
	}

	// The metadata alternates names and values, and ends with a null pointer.
	for at := from.metadata; *at != nil; {
		pair := unsafe.Slice(at, 3)
		info.Metadata[C.GoString(pair[0])], at = C.GoString(pair[1]), &pair[2]
	}
	return int(status), info, nil
}

// finish makes the handle's last call.
func (o *object) finish(verb objectVerb) (ObjectInfo, error) {
	defer o.close(true)
	_, info, err := o.run(objectStep{verb: verb})
	return info, err
}

// An ObjectWriter is an [io.WriteCloser] whose data stays invisible until it is committed. Prefer
// [Client.WriteObject], which commits after your deferred calls have closed any wrappers. If a
// writer with data is neither committed nor aborted, the standard logger gets a warning.
type ObjectWriter struct {
	object      *object
	warnOfWrite atomic.Bool // from the commit until the first late write

	mu        sync.Mutex
	lastWrite writeOrigin
}

// CreateObject begins to write an object of up to 64 GiB. The context applies to the whole transfer,
// and the option deadline_ms to each request. Defer Close, and call Commit after the last write.
// [Client.WriteObject] does both for you.
func (c *Client) CreateObject(ctx context.Context, collection, name string, options ObjectOptions) (*ObjectWriter, error) {
	o, err := c.openObject(call{ctx: ctx, op: opPut, collection: collection}, &name, options)
	if err != nil {
		return nil, err
	}
	return &ObjectWriter{object: o}, nil
}

// WriteObject lends a writer to write, and commits the object if that returns nil. After an error or a
// panic in write, nothing is stored. write must close any wrapper, such as a gzip.Writer, and flush a
// bufio.Writer. It can fail like [ObjectWriter.Commit].
func (c *Client) WriteObject(ctx context.Context, collection, name string, options ObjectOptions, write func(io.Writer) error) (ObjectInfo, error) {
	w, err := c.CreateObject(ctx, collection, name, options)
	if err != nil {
		return ObjectInfo{}, err
	}
	defer w.Abort()
	// The struct hides Close from wrappers that would call it.
	if err := write(struct{ io.Writer }{w}); err != nil {
		return ObjectInfo{}, err
	}
	return w.Commit()
}

// Write appends bytes. An error may belong to earlier bytes, and makes Commit fail too.
func (w *ObjectWriter) Write(p []byte) (int, error) {
	if len(p) > 0 && w.warnOfWrite.Swap(false) { // A deferred Close or Flush hides the error.
		log.Printf("kho: object_discarded: an object for collection '%s' was written after its commit, "+
			"and lacks that data; close any wrapper first", w.object.subject.collection)
	}
	if _, _, err := w.object.run(objectStep{verb: objectWrite, bytes: p}); err != nil {
		return 0, err
	}

	if len(p) > 0 {
		w.mu.Lock()
		w.lastWrite = originOfWrite()
		w.mu.Unlock()
	}
	return len(p), nil
}

// Commit creates or replaces the object atomically, and closes the writer. After [ErrInDoubt], the
// object may have been stored. There is no token, so examine the object or write it again.
//
// First close any wrapper. If the last write came from one of the standard library's compressors or
// archives that is still open, nothing is stored, and the error matches [ErrCanceled]. Commit cannot
// notice data that a buffer still holds.
func (w *ObjectWriter) Commit() (ObjectInfo, error) {
	w.mu.Lock()
	wrapper := w.lastWrite.openWrapper()
	w.mu.Unlock()
	if wrapper != "" && w.object.close(true) {
		return ObjectInfo{}, errorf(ErrCanceled, "a %s around the object is still open, so nothing was stored; "+
			"close it before the commit", wrapper)
	}

	info, err := w.object.finish(objectCommit)
	if err == nil {
		w.warnOfWrite.Store(true)
	}
	return info, err
}

// Abort closes the writer, and discards its data unless it was committed.
func (w *ObjectWriter) Abort() { w.object.close(true) }

// Close has no effect after Commit or Abort. Otherwise it discards the data, and returns [ErrCanceled].
func (w *ObjectWriter) Close() error {
	if w.object.close(false) {
		return errorf(ErrCanceled, "the object was discarded; call Commit to store it")
	}
	return nil
}

// An ObjectReader is an [io.ReadSeekCloser] and an [io.ReaderAt] for one version of an object, which
// stays readable for an hour after it has been replaced or deleted. It is safe for concurrent use.
//
// Positions count from the start of the object, and those before the reader's range are invalid.
// [io.NewSectionReader] gives a range whose positions count from 0.
type ObjectReader struct {
	Info ObjectInfo

	object     *object
	start, end int64

	mu       sync.Mutex
	position int64
}

// OpenObject begins to read an object, or fails with [ErrNotFound]. The context applies to the whole
// transfer. The caller must close the reader.
func (c *Client) OpenObject(ctx context.Context, collection, name string) (*ObjectReader, error) {
	return c.OpenObjectRange(ctx, collection, name, 0, math.MaxInt64)
}

// OpenObjectRange works like OpenObject, but reads at most length bytes from offset.
func (c *Client) OpenObjectRange(ctx context.Context, collection, name string, offset, length int64) (*ObjectReader, error) {
	if offset < 0 || length < 0 {
		return nil, errorf(ErrInvalid, "invalid range: its offset and length must not be negative")
	}

	o, err := c.openObject(call{ctx: ctx, op: opGet, collection: collection}, &name, ObjectOptions{})
	if err != nil {
		return nil, err
	}

	// An empty read selects the version, which the following stat then describes.
	r := &ObjectReader{object: o, position: offset}
	if _, _, err = o.run(objectStep{verb: objectRead}); err == nil {
		_, r.Info, err = o.run(objectStep{verb: objectStat})
	}
	if err != nil {
		o.close(true)
		return nil, err
	}

	// Clamp the range to the object. The subtraction avoids an overflow of offset + length.
	r.end = offset + min(length, r.Info.Size-offset)
	r.start = min(offset, r.end)
	return r, nil
}

// Read fills p, or reads all bytes that remain, as a file does. After an error, it may be repeated.
func (r *ObjectReader) Read(p []byte) (int, error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	count, err := r.ReadAt(p, r.position)
	r.position += int64(count)
	if count > 0 && err == io.EOF {
		return count, nil
	}
	return count, err
}

// ReadAt fills p from a position, or returns an error such as [io.EOF]. It does not affect Read.
func (r *ObjectReader) ReadAt(p []byte, position int64) (int, error) {
	if position < r.start {
		return 0, r.positionError(position)
	}
	for done := 0; ; {
		count, _, err := r.object.run(objectStep{objectRead, p[done:], position + int64(done), r.end})
		if done += count; err != nil || done == len(p) {
			return done, err
		}
		if count == 0 {
			return done, io.EOF
		}
	}
}

// Seek sets the position of the next read, without any I/O. It also works after Close.
func (r *ObjectReader) Seek(offset int64, whence int) (int64, error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	origins := []int64{io.SeekStart: 0, io.SeekCurrent: r.position, io.SeekEnd: r.end}
	if whence < 0 || whence >= len(origins) {
		return 0, errorf(ErrInvalid, "invalid origin %d: use io.SeekStart, io.SeekCurrent or io.SeekEnd", whence)
	}
	position := origins[whence] + offset
	if position < r.start {
		return 0, r.positionError(position)
	}
	r.position = position
	return position, nil
}

func (r *ObjectReader) positionError(position int64) error {
	return errorf(ErrInvalid, "invalid position %d: the range begins at %d, counted from the start of the object",
		position, r.start)
}

// Close frees the reader, and always returns nil.
func (r *ObjectReader) Close() error {
	r.object.close(true)
	return nil
}

// StatObject describes an object, or fails with [ErrNotFound]. The audit log shows a look-up.
func (c *Client) StatObject(ctx context.Context, collection, name string) (ObjectInfo, error) {
	o, err := c.openObject(call{ctx: ctx, op: opStat, collection: collection}, &name, ObjectOptions{})
	if err != nil {
		return ObjectInfo{}, err
	}
	return o.finish(objectStat)
}

// DeleteObject deletes an object on the options' condition. Deleting an absent one succeeds.
func (c *Client) DeleteObject(ctx context.Context, collection, name string, options ObjectOptions) error {
	o, err := c.openObject(call{ctx: ctx, op: opDelete, collection: collection}, &name, options)
	if err == nil {
		_, err = o.finish(objectDelete)
	}
	return err
}

// ListObjects passes each object of a collection to visit, in any order. It stops at the first
// error, which may be that of visit, and returns it.
func (c *Client) ListObjects(ctx context.Context, collection string, visit func(ObjectInfo) error) error {
	return c.listObjects(ctx, collection, nil, visit)
}

// ListObjectGroup works like ListObjects for one group, in the order of its names.
func (c *Client) ListObjectGroup(ctx context.Context, collection, group string, visit func(ObjectInfo) error) error {
	return c.listObjects(ctx, collection, &group, visit)
}

func (c *Client) listObjects(ctx context.Context, collection string, group *string, visit func(ObjectInfo) error) error {
	o, err := c.openObject(call{ctx: ctx, op: opList, collection: collection}, group, ObjectOptions{})
	if err != nil {
		return err
	}
	defer o.close(true)
	for {
		count, info, err := o.run(objectStep{verb: objectList})
		if count == 0 {
			return err
		}
		if err := visit(info); err != nil {
			return err
		}
	}
}
