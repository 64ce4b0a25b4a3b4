//go:build linux && cgo

// This file makes every call into libkho: it loads the library and drives a completion queue.
//
// A goroutine adds its call to a list and waits on a channel. The goroutine that found the list empty
// first submits the whole list, so that the others do not line up at a mutex.
//
// One dispatcher goroutine per queue waits in the runtime's network poller, takes completions in
// batches, and wakes their goroutines. After a shutdown, the dispatcher delivers the remaining
// completions and destroys the queue.
//
// The runtime starts a thread for each goroutine that blocks in C. All calls on a queue except the
// dispatcher's therefore hold one mutex, so a queue never has more than two goroutines in C,
// apart from those in a call on an object.

package kho

// #cgo CFLAGS: -D_GNU_SOURCE
// #cgo LDFLAGS: -ldl
// #include "shim.h"
import "C"

import (
	"context"
	"fmt"
	"os"
	"runtime"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"time"
	"unsafe"
)

const (
	completionsPerTake = 256
	eventsBuffered     = 256
)

var library struct {
	sync.Mutex
	loaded       bool
	descriptions map[Code]Error
}

// loadLibrary loads libkho, unless an earlier call has succeeded.
func loadLibrary() error {
	library.Lock()
	defer library.Unlock()
	if library.loaded {
		return nil
	}

	if C.shim_program_is_static() {
		return &Error{Code: ErrLibrary, Name: "ELIBACC",
			Message: "cannot load libkho: this program is linked statically; " +
				"build it without the linker's option -static, or use kho's S3 gateway"}
	}

	path := os.Getenv("KHO_LIBRARY")
	remedy := "KHO_LIBRARY names this file, so correct or unset that variable"
	if path == "" {
		path = "libkho.so.1"
		remedy = "install or upgrade the Debian package libkho1, or install kho from source as its " +
			"node/doc/install.md describes, or set KHO_LIBRARY to the path of libkho.so.1"
	}

	var buffer [1024]C.char
	if !C.shim_load(cString(path), &buffer[0], C.size_t(len(buffer))) {
		report := C.GoString(&buffer[0])
		if cause, itsRemedy := diagnose(path, report); cause != "" {
			report, remedy = cause+" ("+report+")", itsRemedy
		}
		return &Error{Code: ErrLibrary, Name: "ELIBACC",
			Message: "cannot load libkho: " + report + "; " + remedy}
	}

	library.loaded, library.descriptions = true, map[Code]Error{}
	return nil
}

// describe returns what libkho knows about a code, and caches that. Without libkho, it can give
// only the code's name.
func describe(code Code) Error {
	if loadLibrary() != nil {
		name, ok := codeNames[code]
		if !ok {
			name = fmt.Sprintf("unknown code %d", int(code))
		}
		return Error{Code: code, Name: codeNames[code], Class: ClassMisconfigured,
			Message: name + " (libkho is not loaded)"}
	}

	library.Lock()
	defer library.Unlock()
	err, ok := library.descriptions[code]
	if !ok {
		err = Error{
			Code:      code,
			Name:      C.GoString(C.shim_strerror_name(C.int(code))),
			Class:     Class(C.shim_error_classify(C.int(code))),
			Retryable: C.shim_error_is_retryable(C.int(code)) != 0,
			Message:   C.GoString(C.shim_strerror(C.int(code))),
		}
		library.descriptions[code] = err
	}
	return err
}

func cBytes(b []byte) *C.char {
	if len(b) == 0 {
		return nil
	}
	return (*C.char)(unsafe.Pointer(&b[0]))
}

// cString returns a terminated copy of s in Go memory.
func cString(s string) *C.char { return cBytes(append([]byte(s), 0)) }

// checkString rejects a string that C would silently cut short.
func checkString(what, s string) error {
	if strings.IndexByte(s, 0) >= 0 {
		return errorf(ErrInvalid, "invalid %s: it must not contain a zero byte", what)
	}
	return nil
}

type queue struct {
	lastID    atomic.Uint64 // the latest tag or scan number
	busy      atomic.Bool   // the dispatcher's latest batch had several completions
	events    chan Event    // nil if nobody listens
	destroyed chan struct{}

	uncommitted sync.Map // has a *discardWarning as the key for each open writer with data

	mu      sync.Mutex
	handle  *C.struct_abi_queue   // nil once the queue has closed
	closed  *C.struct_abi_queue   // the handle from then on, until no object uses it
	objects int                   // the open handles of objects
	request C.struct_shim_request // this and the next two are reused by each submission
	name    []byte
	items   []C.struct_shim_item
	spare   []*call // an empty list, which takes turns with enqueued

	enqueuedMu sync.Mutex
	enqueued   []*call // the calls that have yet to be submitted

	callsMu sync.Mutex
	calls   map[uint64]*call // by tag, while a completion is due
}

// openQueue creates a queue and starts its goroutines, which end after shutdown.
func openQueue(config *config) (*queue, error) {
	if err := loadLibrary(); err != nil {
		return nil, err
	}

	// The options remember their first error, which opening the queue then returns.
	options := C.shim_options_create()
	defer C.shim_options_destroy(options)
	for _, option := range config.options {
		if err := checkString("option", option.name+option.value); err != nil {
			return nil, err
		}
		C.shim_options_set(options, cString(option.name), cString(option.value))
	}
	C.shim_options_use_environment(options)

	var handle *C.struct_abi_queue
	if code := Code(C.shim_queue_open(options, &handle)); code != 0 {
		if cause := C.shim_options_error(options); cause != nil {
			return nil, errorf(code, "%s", C.GoString(cause))
		}
		return nil, errorf(code, "cannot create a client: %s", describe(code).Message)
	}

	// An os.File closes its descriptor, and libkho closes its own, so a duplicate is needed.
	fd := C.shim_queue_fd_duplicate(handle)
	if fd < 0 {
		C.shim_queue_destroy(handle)
		return nil, errorf(Code(fd), "cannot create a client: %v", syscall.Errno(-fd))
	}
	// The descriptor is non-blocking, so NewFile registers it with the network poller.
	ready := os.NewFile(uintptr(fd), "kho completions")

	q := &queue{handle: handle, calls: map[uint64]*call{}, destroyed: make(chan struct{})}
	if log := config.log; log != nil {
		q.events = make(chan Event, eventsBuffered)
		go func() {
			for event := range q.events {
				log(event)
			}
		}()
	}
	go q.dispatch(ready)
	return q, nil
}

// dispatch delivers completions until the queue has closed, and then destroys the queue.
func (q *queue) dispatch(ready *os.File) {
	// The array is in C memory, because cgo would inspect Go memory for pointers on every call.
	array := (*C.struct_abi_completion)(C.malloc(completionsPerTake * C.sizeof_struct_abi_completion))
	drain := func(timeoutMs C.int) (closed bool) {
		for {
			count := C.shim_queue_take(q.handle, array, completionsPerTake, timeoutMs)
			if count <= 0 {
				return count < 0
			}
			q.deliver(unsafe.Slice(array, count))
			C.shim_completions_release(array, C.size_t(count))
		}
	}

	// Read calls the function whenever the descriptor is readable, until that returns true.
	conn, err := ready.SyscallConn()
	if err == nil {
		err = conn.Read(func(uintptr) bool { return drain(0) })
	}
	if err != nil {
		// The poller has refused the descriptor. Waiting in C works too, but occupies a thread.
		for !drain(-1) {
		}
	}

	C.free(unsafe.Pointer(array))
	ready.Close()

	q.mu.Lock()
	q.closed, q.handle = q.handle, nil
	q.destroyIfUnused()
	q.mu.Unlock()

	// No commit can follow, and a program that exits runs no finalizers.
	q.uncommitted.Range(func(warning, _ any) bool {
		warning.(*discardWarning).end(q, false)
		return true
	})

	if q.events != nil {
		close(q.events)
	}
	close(q.destroyed)
}

func (q *queue) deliver(completions []C.struct_abi_completion) {
	q.busy.Store(len(completions) > 1)

	// Look up all calls first, so that the mutex is not held while their results are copied.
	var calls [completionsPerTake]*call
	q.callsMu.Lock()
	for i := range completions {
		tag := uint64(completions[i].tag)
		calls[i] = q.calls[tag]
		delete(q.calls, tag)
	}
	q.callsMu.Unlock()

	for i := range completions {
		if completions[i].operation == C.ABI_OP_EVENT {
			select {
			case q.events <- newEvent(&completions[i]):
			default: // A slow log must not delay calls.
			}
			continue
		}
		calls[i].complete(&completions[i])
		calls[i].completed <- struct{}{}
	}
}

// run performs a call, and leaves its response in c.
func (q *queue) run(c *call) {
	if c.completed == nil {
		c.completed = make(chan struct{}, 1)
	}
	c.tag = q.lastID.Add(1)

	for contextError(c.ctx) == nil {
		c.err = nil
		q.enqueue(c)
		q.wait(c)
		if c.err == nil || c.err.Code != C.ABI_EBUSY {
			return
		}
		// The call has waited in line, and its turn has come.
	}

	// The context has ended. An error at this point is the EBUSY of the last attempt.
	if c.err != nil {
		q.cancel(c.tag) // This frees the room that is reserved for the call.
	}
	c.err = c.failure(ErrCanceled, "")
}

// wait waits for the completion. It does so even if the context ends, because only the completion
// has the outcome of a write.
func (q *queue) wait(c *call) {
	if done := c.ctx.Done(); done != nil {
		select {
		case <-c.completed:
			return
		case <-done:
		}
		// If the deadline has passed, libkho is about to end the call and name the slow nodes.
		deadline, ok := c.ctx.Deadline()
		if !ok || time.Until(deadline) > 0 {
			q.cancel(c.tag)
		}
	}
	<-c.completed
}

// enqueue has the call submitted, by this goroutine or by another. c.completed is signalled later.
func (q *queue) enqueue(c *call) {
	q.enqueuedMu.Lock()
	q.enqueued = append(q.enqueued, c)
	first := len(q.enqueued) == 1
	q.enqueuedMu.Unlock()
	if first {
		if q.busy.Load() {
			runtime.Gosched() // The goroutines that were woken with this one add their calls.
		}
		q.mu.Lock()
		q.submitEnqueued()
		q.mu.Unlock()
	}
}

// submitEnqueued submits the enqueued calls, and completes those that libkho refuses. The caller
// holds q.mu.
func (q *queue) submitEnqueued() {
	q.enqueuedMu.Lock()
	calls := q.enqueued
	q.enqueued, q.spare = q.spare, calls[:0]
	q.enqueuedMu.Unlock()

	// Register the calls first, because a completion may arrive before submit returns.
	q.callsMu.Lock()
	for _, c := range calls {
		q.calls[c.tag] = c
	}
	q.callsMu.Unlock()

	for i, c := range calls {
		// The list is reused, and must not keep the call alive.
		calls[i] = nil
		if status := q.submit(c); status < 0 {
			q.callsMu.Lock()
			delete(q.calls, c.tag)
			q.callsMu.Unlock()
			c.err = c.failure(Code(status), "")
			c.completed <- struct{}{}
		}
	}
}

// A packedBatch has the keys and the values of a batch back to back, because cgo cannot pass an
// array of slices.
type packedBatch struct{ keys, values []byte }

var packedBatches = sync.Pool{New: func() any { return new(packedBatch) }}

// submit returns the result of kho_queue_submit. The caller holds q.mu.
func (q *queue) submit(c *call) C.int {
	if q.handle == nil {
		return C.ABI_ECLOSED
	}

	q.name = append(append(q.name[:0], c.collection...), 0)
	q.request = C.struct_shim_request{base: C.struct_abi_request{
		tag:         C.uint64_t(c.tag),
		operation:   C.int(c.op),
		deadline_ms: deadlineMs(c.ctx),
		count:       C.size_t(c.limit),
		cursor:      *(*[len(Cursor{})]C.uint8_t)(unsafe.Pointer(&c.cursor)),
		scan:        C.uint64_t(c.scan),
		part:        C.uint16_t(c.part),
		parts:       C.uint16_t(c.parts),
	}}

	if c.withValues {
		q.request.base.flags = C.ABI_REQUEST_WITH_VALUES
	}
	if c.absentOK {
		q.request.base.flags |= C.ABI_REQUEST_ACCEPT_ABSENT
	}
	if c.ordered {
		q.request.base.flags |= C.ABI_REQUEST_ORDERED
	}
	if c.reverse {
		q.request.base.flags |= C.ABI_REQUEST_REVERSE
	}
	if c.diskOrder {
		q.request.base.flags |= C.ABI_REQUEST_DISK_ORDER
	}
	if c.settings != nil {
		setSettings(&q.request, c.settings)
	}
	if c.feedCursor != nil {
		*(*FeedCursor)(unsafe.Pointer(&q.request.feed_cursor)) = *c.feedCursor
	}

	var items *C.struct_shim_item
	var keys, values []byte
	if len(c.items) > 0 {
		q.items = q.items[:0]
		for i := range c.items {
			item := &c.items[i]
			if item.resolves {
				q.request.base.flags |= C.ABI_REQUEST_RESOLVE | C.ABI_REQUEST_KEPT_EXPIRY
			}
			q.items = append(q.items, C.struct_shim_item{
				key_len:   C.size_t(len(item.Key)),
				value_len: C.size_t(len(item.Value)),
				expires_s: C.uint32_t(item.expiresSeconds()),
			})
			if item.If.set {
				setCondition(&q.items[i], item.If.version)
			}
		}
		q.request.item_count, items = C.size_t(len(c.items)), &q.items[0]

		// In the listing of a group, count is the page size.
		if c.op != opListGroup {
			q.request.base.count = q.request.item_count
		}
		keys, values = c.items[0].Key, c.items[0].Value
	}

	if len(c.items) > 1 {
		// Packing under the mutex means that calls which wait for their turn hold no copy.
		packed := packedBatches.Get().(*packedBatch)
		defer packedBatches.Put(packed)
		keys, values = packed.keys[:0], packed.values[:0]
		for i := range c.items {
			keys, values = append(keys, c.items[i].Key...), append(values, c.items[i].Value...)
		}
		packed.keys, packed.values = keys, values
	}

	return C.shim_submit(q.handle, &q.request, cBytes(q.name), c.actor, items, cBytes(keys),
		cBytes(values), (*C.char)(unsafe.Pointer(c.token)))
}

func setCondition(item *C.struct_shim_item, version Version) {
	item.condition = C.ABI_IF_VERSION
	if version == (Version{}) {
		item.condition = C.ABI_IF_ABSENT
	}
	item.version.counter, item.version.writer = C.uint64_t(version.Counter), C.uint32_t(version.Writer)
}

// setSettings copies the settings of a collection, which CreateCollection has checked.
func setSettings(request *C.struct_shim_request, from *Collection) {
	request.base.replicas = C.unsigned(from.Replicas)
	request.base.retention_s = C.uint32_t((from.Retention + time.Second - 1) / time.Second)
	request.base.keep_deletes_s = C.uint32_t((from.KeepDeletes + time.Second - 1) / time.Second)
	request.base.quota_bytes = C.uint64_t(from.QuotaBytes)
	request.base.locked_for_s = C.uint64_t((from.LockedFor + time.Second - 1) / time.Second)
	request.base.compression = C.int(from.Compression)
	if from.Objects {
		request.base.flags |= C.ABI_REQUEST_OBJECTS
	}
	if from.Expiry {
		request.base.expiry = 1
	}
	if from.Unaudited {
		request.base.unaudited = 1
	}
	if from.Separator != "" {
		request.has_separator, request.separator = true, C.char(from.Separator[0])
	}
}

// cursorOf returns the position at which a feed with these options starts.
func cursorOf(options FeedOptions) (FeedCursor, error) {
	cursor := options.Cursor
	if cursor != (FeedCursor{}) {
		return cursor, nil
	}
	if err := loadLibrary(); err != nil {
		return cursor, err
	}

	start, part, parts := C.int(C.ABI_FEED_FROM_START), C.unsigned(options.Part), C.unsigned(options.Parts)
	if options.FromNow {
		start = C.ABI_FEED_FROM_NOW
	}
	if int(part) != options.Part || int(parts) != options.Parts ||
		C.shim_feed_cursor_init(start, part, parts, unsafe.Pointer(&cursor)) != 0 {
		return cursor, errorf(ErrInvalid, "invalid part %d of %d: use 1 to 1,024 parts, and count them from 0",
			options.Part, options.Parts)
	}
	return cursor, nil
}

// unlessDestroyed runs f, which may use q.handle. It submits the enqueued calls first, so that a
// cancellation cannot overtake its call.
func (q *queue) unlessDestroyed(f func()) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.submitEnqueued()
	if q.handle != nil {
		f()
	}
}

func (q *queue) cancel(tag uint64) {
	q.unlessDestroyed(func() { C.shim_queue_cancel(q.handle, C.uint64_t(tag)) })
}

func (q *queue) closeScan(scan uint64) {
	q.unlessDestroyed(func() { C.shim_queue_scan_close(q.handle, C.uint64_t(scan)) })
}

// shutdown begins to close the queue. q.destroyed is closed when that has ended.
func (q *queue) shutdown() {
	q.unlessDestroyed(func() { C.shim_queue_shutdown(q.handle) })
}

// destroyIfUnused destroys a queue that has closed, unless an object uses it. The caller holds q.mu.
func (q *queue) destroyIfUnused() {
	if q.closed != nil && q.objects == 0 {
		C.shim_queue_destroy(q.closed)
		q.closed = nil
	}
}

// openObject opens a handle. The caller has pinned whatever the request points to.
func (q *queue) openObject(subject *call, request *C.struct_abi_object_request) (*C.struct_abi_object, error) {
	var handle *C.struct_abi_object
	code := ErrClosed
	q.unlessDestroyed(func() {
		if code = Code(C.shim_object_open(q.handle, unsafe.Pointer(request), unsafe.Pointer(&handle))); code == 0 {
			q.objects++
		}
	})
	if code != 0 {
		return nil, subject.failure(code, "")
	}
	return handle, nil
}

// closeObject frees a handle. Unless that is intended, libkho reports discarded data as an event.
func (q *queue) closeObject(handle *C.struct_abi_object, intended bool) {
	if intended {
		C.shim_object_cancel(handle)
	}
	C.shim_object_close(handle)
	q.mu.Lock()
	defer q.mu.Unlock()
	q.objects--
	q.destroyIfUnused()
}

// cancelObjectAfter cancels a handle if the context ends. Once stop has returned, the handle may be freed.
func cancelObjectAfter(ctx context.Context, handle *C.struct_abi_object) (stop func()) {
	cancelled := make(chan struct{})
	prevent := context.AfterFunc(ctx, func() {
		C.shim_object_cancel(handle)
		close(cancelled)
	})
	return func() {
		if !prevent() {
			<-cancelled
		}
	}
}

func objectDetail(handle *C.struct_abi_object) string {
	return C.GoString(C.shim_object_detail(handle))
}

type objectVerb int

const (
	objectWrite objectVerb = iota
	objectCommit
	objectRead
	objectStat
	objectDelete
	objectList
)

// An objectStep is one call on the handle of an object.
type objectStep struct {
	verb        objectVerb
	bytes       []byte
	offset, end int64
}

func (s objectStep) run(handle *C.struct_abi_object) (status C.int, info *C.struct_abi_object_info) {
	switch bytes, size := cBytes(s.bytes), C.size_t(len(s.bytes)); s.verb {
	case objectWrite:
		status = C.shim_object_write(handle, bytes, size)
	case objectCommit:
		status = C.shim_object_commit(handle, &info)
	case objectRead:
		status = C.shim_object_read(handle, C.int64_t(s.offset), C.int64_t(s.end), bytes, size)
	case objectStat:
		status = C.shim_object_stat(handle, &info)
	case objectDelete:
		status = C.shim_object_delete(handle)
	case objectList:
		status = C.shim_object_list(handle, &info)
	}
	return status, info
}
