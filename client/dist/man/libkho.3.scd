libkho(3) "kho" "kho manual"

# NAME

libkho - client library of the kho replicated record store

# SYNOPSIS

```
#include <kho/kho.h>       /* asynchronous calls on a libuv loop */
#include <kho/blocking.h>  /* the same calls without an event loop */
#include <kho/queue.h>     /* the same calls for other loops and bindings */
#include <kho/object.h>    /* objects of up to 64 GiB */

cc service.c $(pkg-config --cflags --libs kho)
```

With CMake, use *find_package(kho)* and link to *kho::kho*.

# DESCRIPTION

libkho stores records in a kho cluster and reads them. A record has a key of 1
to 1,024 bytes and a value of up to 16 MiB, and belongs to a named collection.
The library sends each write to all replicas of the record. A write succeeds
when a quorum (2 of 3 by default) has it on stable storage. Every read that
begins later returns that write or a newer one.

This page is an overview. The headers are the reference: they describe the
arguments, the ownership of memory and the errors of each call. To manage a
cluster from a program, run *kho*(1) with _--json_.

## Clients

Create options with *kho_options_create*(). Use *kho_options_set*() to set the
option _cluster_ to the addresses of some nodes. _<kho/options.h>_ lists the other
options, and *kho_options_error*() explains a mistake in them. Then create one of
three kinds of client.

*kho_open*(), *kho_close*()
	An asynchronous client runs on the caller's libuv loop, and may be used only
	on that loop's thread. If a call returns 0, its callback runs exactly once.
	If it returns an error, its callback never runs.

*kho_blocking_open*(), *kho_blocking_close*()
	A blocking client has a thread of its own, and any number of threads may call
	it at once. *kho_blocking_call*() performs any request, and the common ones
	have calls such as *kho_blocking_put*(). They return 0
	only if everything has succeeded. Free their results with
	*kho_completions_release*().

*kho_queue_open*(), *kho_queue_destroy*()
	A completion queue also has a thread of its own. Any thread submits tagged
	requests with *kho_queue_submit*(), and takes their completions in batches with
	*kho_queue_take*(). *kho_queue_fd*() returns a file descriptor for *epoll*(7).

Each kind of client offers counters and log events; see _<kho/observe.h>_.

## Secured clusters

The option _certs_ names a directory with _cert.pem_, _key.pem_ and _ca.pem_. The
client then uses only TLS, and reloads the files when they change. The option
_purpose_ selects the grants that apply. A call without the necessary grant fails
with *KHO_EDENIED*, and the result's _detail_ or *kho_denial*() says what is
missing. *kho_set_actor*(), *kho_blocking_set_actor*() and the member _actor_ of a
request name the official and the case for the audit log.

## Records

*kho_put*(), *kho_del*()
	Store or delete records.

*kho_append*()
	Stores values under generated keys, normally in one round trip instead of two.

*kho_get*(), *kho_stat*()
	Read records, or only their lengths, versions and hashes.

*kho_feed_open*(), *kho_feed_next*()
	Follow the changes of a collection, from a cursor that the
	program stores. See _kho/feed.h_.

*kho_object_open*(), *kho_object_write*(), *kho_object_read*()
	Stream, examine, list and delete objects of up to 64 GiB. See
	_kho/object.h_.

*kho_erase*(), *kho_receipt_advance*()
	Erase records from the disks of all nodes, with a signed receipt. See
	_kho/erasure.h_.

*kho_list*(), *kho_scan_open*()
	Read a whole collection. A listing can be resumed with a cursor; a scan is
	faster. Neither is a snapshot or is sorted by key.

The first five calls take a batch of records. A batch is not atomic, and each
record has its own status. Every call ends by its deadline.

A collection with _locked_for_s_ keeps each record for that long after its write.
Until then, a put of the same value succeeds and changes nothing, and any other
write or erasure of its key fails with *KHO_ELOCKED*.

## Outcomes of a write

*KHO_APPLIED*
	The write is durable on a quorum.

*KHO_NOT_APPLIED*
	No read has returned the write, and none ever will.

*KHO_IN_DOUBT*
	The write may be stored now or later. Retry it with the token in its result,
	which tells whether it was applied. After *KHO_ENOTAPPLIED*, repeat it without
	the token. After *KHO_EUNDECIDABLE*, later writes hide the outcome for ever.
	If the write has competed with others and none had a condition, a newer one has
	won, so continue as after a success. Otherwise check the record for your change.

# RETURN VALUE

Functions return 0 or a count on success, and a negative code on failure. A code
is either a negated _errno_ value or one of those in _<kho/error.h>_.
*kho_strerror*() describes any code, *kho_strerror_name*() returns its stable
name, and *kho_error_is_retryable*() tells whether a retry may succeed.
*kho_error_classify*() returns the class of a code, which tells what to do.

# SEE ALSO

*kho*(1), *kho-node*(8)

The Debian package installs the guides in
_/usr/share/doc/libkho-dev/client/doc_, and example programs in
_/usr/share/doc/libkho-dev/client/examples_.
