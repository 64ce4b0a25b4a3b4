//go:build linux && cgo

// This file has the calls that retry until a deadline: Resolve and Update.

package kho

import (
	"context"
	"errors"
	"math/rand/v2"
	"sync"
	"time"
)

const retriesTimeout = 10 * time.Second

// withDeadline returns a context that has the deadline of ctx, or else retriesTimeout.
func withDeadline(ctx context.Context) (context.Context, context.CancelFunc) {
	if _, ok := ctx.Deadline(); ok {
		return ctx, func() {}
	}
	return context.WithTimeout(ctx, retriesTimeout)
}

// A backoff makes pauses that double up to a limit.
type backoff struct{ next, limit time.Duration }

// pause waits, at most until the context ends. The time varies, so that writes which failed together
// do not retry together.
func (b *backoff) pause(ctx context.Context) {
	select {
	case <-time.After(b.next/2 + rand.N(b.next/2)):
	case <-ctx.Done():
	}
	b.next = min(2*b.next, b.limit)
}

var writeOpcodes = map[Operation]opcode{OpPut: opPut, OpAppend: opAppend, OpDelete: opDelete}

// Resolve finds out what became of a write that is in doubt. It presents the write's token, with
// pauses, and succeeds if the write is applied. If the context has no deadline, Resolve gives up
// after 10 seconds.
//
// It only asks for a verdict, and never repeats the write. After
// [ErrNotApplied], the write never will be applied, and the original call may be repeated.
//
// If the context ends first, the error is again an [*InDoubtError], and Resolve may be repeated.
// The error has that type too if retries cannot help. After [ErrClosed], use another client. After
// [ErrConflict], read the key and decide whether to write it again. After [ErrUndecidable], follow
// the advice of [ClassUndecidable].
// Any other error, such as [ErrToken], means that the argument is not a write that was in doubt.
func (c *Client) Resolve(ctx context.Context, write *InDoubtError) (Record, error) {
	if ctx == nil || write == nil || writeOpcodes[write.Operation] == 0 {
		err := errorf(ErrInvalid, "resolve needs a context, and a put, append or delete in doubt")
		return Record{Err: err}, err
	}

	ctx, cancel := withDeadline(ctx)
	defer cancel()

	item, token := Item{Key: write.Key, Value: write.Value, resolves: true}, write.Token
	record, err := c.single(ctx, writeOpcodes[write.Operation], write.Collection, item, &token)

	// A success, a new InDoubtError, the verdict "not applied" and an invalid argument are final.
	failure, ok := err.(*Error)
	if !ok || failure.Code == ErrNotApplied || failure.Class == ClassInvalid {
		return record, err
	}

	// The call has failed without a verdict, so the write is still in doubt.
	latest := *write
	latest.cause, latest.contextErr = nil, contextError(ctx)
	if failure.Code == ErrClosed {
		latest.cause = failure
	}
	return Record{Key: write.Key, Err: &latest}, &latest
}

// An UpdateFunc computes a key's new value for [Client.Update]. found is false if the key is absent.
// The error [DeleteRecord] deletes the record, and any other error ends Update with that error.
// A nil value without an error is refused with [ErrInvalid].
type UpdateFunc func(value []byte, found bool) ([]byte, error)

// DeleteRecord is returned by an [UpdateFunc] to delete the record. No call fails with it.
var DeleteRecord = errors.New("kho: delete this record")

// turns lets one client's updates of a key run in their order of arrival. Otherwise the winner of a
// conflict would also win the next ones, while the losers pause.
type turns struct {
	mutex sync.Mutex
	lines map[recordName]*line
}

type recordName struct{ collection, key string }

type line struct {
	turn    chan struct{} // It is full while an update runs.
	members int
}

// take waits for the turn, at most until the context ends. The caller must call leave in both cases.
func (t *turns) take(ctx context.Context, name recordName) (leave func()) {
	t.mutex.Lock()
	if t.lines == nil {
		t.lines = map[recordName]*line{}
	}
	l := t.lines[name]
	if l == nil {
		l = &line{turn: make(chan struct{}, 1)}
		t.lines[name] = l
	}
	l.members++
	t.mutex.Unlock()

	taken := false
	select {
	case l.turn <- struct{}{}:
		taken = true
	case <-ctx.Done():
	}

	return func() {
		if taken {
			<-l.turn
		}
		t.mutex.Lock()
		defer t.mutex.Unlock()
		if l.members--; l.members == 0 {
			delete(t.lines, name)
		}
	}
}

// Update replaces a value by the result of f, without losing other writes. It reads the key, calls
// f, and writes the result if the record has not changed. After a conflict or a retryable error, it
// pauses and starts again. So f may run several times, but at most one of its results is applied.
// If the context has no deadline, Update gives up after 10 seconds.
// One client's updates of a key take turns, so f must not update that key itself.
//
// The result has the new value. The record keeps its expiry time.
//
// An [*InDoubtError] means that the last result may be applied, and that its token has not
// decided it. Do not simply repeat the update then. After any other error, nothing was applied.
func (c *Client) Update(ctx context.Context, collection string, key []byte, f UpdateFunc) (Record, error) {
	if ctx == nil || f == nil {
		err := errorf(ErrInvalid, "update needs a context and a function")
		return Record{Key: key, Err: err}, err
	}

	ctx, cancel := withDeadline(ctx)
	defer cancel()
	leave := c.turns.take(ctx, recordName{collection, string(key)})
	defer leave()

	// Once the context has ended, Get fails with its error.
	for b := (backoff{4 * time.Millisecond, 250 * time.Millisecond}); ; b.pause(ctx) {
		record, err := c.Get(ctx, collection, key)
		if err == nil || errors.Is(err, ErrNotFound) {
			// An absent key has the zero version, so the condition is then that it stays absent.
			op, item := opPut, Item{Key: key, If: IfVersion(record.Version), Expires: record.Expires, resolves: true}
			if item.Value, err = f(record.Value, err == nil); err == DeleteRecord {
				op, item = opDelete, Item{Key: key, If: item.If, resolves: true}
			} else if err != nil {
				return Record{Key: key, Err: err}, err
			}
			if record, err = c.single(ctx, op, collection, item, nil); err == nil {
				// The result of a write lacks these fields.
				record.Value, record.Expires, record.Deleted = item.Value, item.Expires, op == opDelete
			}
		}

		if !canStartAgain(err) || contextError(ctx) != nil {
			return record, err
		}
	}
}

// canStartAgain reports whether an attempt of Update wrote nothing, and the next one may succeed.
func canStartAgain(err error) bool {
	switch failure := err.(type) {
	case *ChangedError:
		return true
	case *Error:
		return failure.Retryable || failure.Code == ErrNotApplied
	}
	return false
}
