// Package kho is the client for kho, a replicated key-value store.
//
// A write that succeeds is on stable storage on a majority of its replicas, and every read that
// begins later returns that write or a newer one. The replication logic is in the C library libkho,
// which [Open] loads at run time: from the file that the environment variable KHO_LIBRARY names, or
// else as libkho.so.1. Building needs cgo, but not libkho.
//
// A program opens one [Client] and shares it among its goroutines. A call blocks its goroutine, but
// not an OS thread. If the bytes in flight reach the option inflight_bytes_max, further calls wait
// in order. Deletes and erasures have their own limit, and can pass the calls of other keys. A
// call neither changes its arguments nor uses them after it returns.
//
// # Deadlines and cancellation
//
// The deadline of a call is that of its context, but at most one day. If the context has none, the
// client's option deadline_ms applies, which is 10 seconds by default. A call whose context ends
// returns promptly with its actual outcome, which may still be success.
//
// # Errors
//
// Test for a condition with [errors.Is] and a [Code], such as [ErrNotFound], or with
// [context.Canceled] or [context.DeadlineExceeded]. [errors.As] yields an [*Error] with the code's
// name and whether a retry makes sense. Any call can fail with [ErrClosed], [ErrInvalid],
// [ErrCanceled] and [ErrDeadline]. Calls on records can also fail with [ErrKeySize],
// [ErrValueSize], [ErrCollectionName], [ErrNoCollection], [ErrUnavailable], [ErrDamaged], and the
// rarer codes that libkho's kho.h lists.
//
// # Conditions, expiry and the feed
//
// An [Item] may have a [Condition] and an expiry time.
// [Client.Update] changes a value safely among concurrent writers, and [Client.Feed] follows the
// collection's changes.
//
// # Writes in doubt
//
// If a put, append or delete fails after it was sent, it may be stored now or later. Its error is
// then an [*InDoubtError], which [Client.Resolve] settles without applying the write twice.
// Test for this case first, because such an error also matches the context's error if the context
// has ended. A [*BatchError] has one result per record. After any other error, the record was not
// written and never will be. Only an erasure may fail after it has deleted records.
package kho
