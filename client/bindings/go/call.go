//go:build linux && cgo

// This file has the state of one call, and copies its completion from C memory to Go values.

package kho

// #include "abi.h"
import "C"

import (
	"context"
	"fmt"
	"time"
	"unsafe"
)

type opcode C.int

const (
	opPut              opcode = C.ABI_OP_PUT
	opDelete           opcode = C.ABI_OP_DEL
	opAppend           opcode = C.ABI_OP_APPEND
	opGet              opcode = C.ABI_OP_GET
	opStat             opcode = C.ABI_OP_STAT
	opList             opcode = C.ABI_OP_LIST
	opScan             opcode = C.ABI_OP_SCAN
	opFlush            opcode = C.ABI_OP_FLUSH
	opConnect          opcode = C.ABI_OP_CONNECT
	opCreateCollection opcode = C.ABI_OP_COLLECTION_CREATE
	opCollections      opcode = C.ABI_OP_COLLECTIONS
	opCounters         opcode = C.ABI_OP_COUNTERS
	opFeed             opcode = C.ABI_OP_FEED
	opListGroup        opcode = C.ABI_OP_LIST_GROUP
	opErase            opcode = C.ABI_OP_ERASE
	opEraseGroups      opcode = C.ABI_OP_ERASE_GROUPS
	opAdvanceReceipt   opcode = C.ABI_OP_RECEIPT_ADVANCE
)

var opNames = [...]string{
	opPut: string(OpPut), opDelete: string(OpDelete), opAppend: string(OpAppend),
	opGet: "get", opStat: "stat", opList: "list", opScan: "scan", opFlush: "flush",
	opConnect: "connect", opCreateCollection: "create collection",
	opCollections: "list collections", opCounters: "read counters",
	opFeed: "feed", opListGroup: "list",
	opErase: "erase", opEraseGroups: "erase", opAdvanceReceipt: "advance receipt",
}

// A call is a request and its response. From when it is enqueued until the signal on completed, it
// belongs to the queue.
type call struct {
	ctx       context.Context
	completed chan struct{}
	tag       uint64

	op          opcode
	actor       *C.char // a string in Go memory, or nil
	collection  string
	items       []Item
	token       *Token
	limit       int // the size of a listing's page, or the memory of a scan
	withValues  bool
	ordered     bool
	reverse     bool
	diskOrder   bool
	cursor      Cursor
	scan        uint64
	part, parts uint16
	absentOK    bool // an erasure accepts absent keys
	settings    *Collection
	feedCursor  *FeedCursor // the response replaces it with the position after the page

	err         *Error // set if the call failed as a whole
	records     []Record
	next        Cursor
	lastPage    bool
	collections []Collection
	counters    map[string]uint64
	receipt     Receipt

	// In a call with one record, items and records point to these arrays, which saves allocations.
	item   [1]Item
	record [1]Record
}

// contextError works like ctx.Err, but does not depend on the context's timer having fired.
func contextError(ctx context.Context) error {
	if err := ctx.Err(); err != nil {
		return err
	}
	if deadline, ok := ctx.Deadline(); ok && time.Until(deadline) <= 0 {
		return context.DeadlineExceeded
	}
	return nil
}

// deadlineMs returns the milliseconds until the context's deadline, or 0 if it has none. It rounds
// up and adds one millisecond, so that the context expires before libkho's deadline does.
func deadlineMs(ctx context.Context) C.uint32_t {
	deadline, ok := ctx.Deadline()
	if !ok {
		return 0
	}
	return C.uint32_t(min(max(time.Until(deadline).Milliseconds()+2, 1), C.ABI_DEADLINE_MAX_MS))
}

// failure returns the error for a code that ended the call or one of its records.
func (c *call) failure(code Code, detail string) *Error {
	if code == ErrCanceled && contextError(c.ctx) == context.DeadlineExceeded {
		code = ErrDeadline
	}
	err := describe(code)
	subject := opNames[c.op]
	if c.collection != "" {
		subject = fmt.Sprintf("%s %q", subject, c.collection)
	}
	err.Message = subject + ": " + err.Message
	if detail != "" {
		err.Message += " (" + detail + ")"
	}
	return &err
}

// complete fills in the response. It keeps no pointer into the completion.
func (c *call) complete(from *C.struct_abi_completion) {
	if from.status < 0 {
		c.err = c.failure(Code(from.status), C.GoString(from.detail))
		return
	}

	switch c.op {
	case opCollections:
		for _, info := range unsafe.Slice((*C.struct_abi_collection_info)(from.records), from.count) {
			// The map also has ledgers, legal holds, and collections that are not in use, such as
			// those in the trash.
			usable := info.state == C.ABI_COLLECTION_LIVE || info.state == C.ABI_COLLECTION_MIRRORED
			if info.kind != C.ABI_COLLECTION_ORDINARY || !usable {
				continue
			}

			collection := Collection{
				Name:        C.GoString(info.name),
				Replicas:    int(info.replicas),
				Expiry:      info.expiry != 0,
				Retention:   time.Duration(info.retention_s) * time.Second,
				KeepDeletes: time.Duration(info.keep_deletes_s) * time.Second,
				LockedFor:   time.Duration(info.locked_for_s) * time.Second,
				QuotaBytes:  uint64(info.quota_bytes),
				Unaudited:   info.unaudited != 0,
				Objects:     info.objects != 0,
				Compression: Compression(info.compression),
			}
			if info.separator >= 0 {
				collection.Separator = string([]byte{byte(info.separator)})
			}
			c.collections = append(c.collections, collection)
		}
	case opErase, opEraseGroups, opAdvanceReceipt:
		c.receipt = Receipt{Bytes: C.GoBytes(from.records, C.int(from.count)), Complete: from.done != 0}
	case opCounters:
		counters := unsafe.Slice((*C.struct_abi_counter)(from.records), from.count)
		c.counters = make(map[string]uint64, len(counters))
		for i := range counters {
			c.counters[C.GoString(&counters[i].name[0])] = uint64(counters[i].value)
		}
	default:
		results := unsafe.Slice((*C.struct_abi_result)(from.records), from.count)

		// A call from Client.single has brought its own array.
		if len(c.records) != len(results) {
			c.records = make([]Record, len(results))
		}
		for i := range results {
			c.completeRecord(i, &results[i])
		}

		// These fields matter only for the page of a listing, a scan or a feed.
		c.next = *(*Cursor)(unsafe.Pointer(&from.next))
		c.lastPage = from.done != 0
		if c.op == opFeed {
			*c.feedCursor = *(*FeedCursor)(unsafe.Pointer(from.feed_cursor))
		}
	}
}

func (c *call) completeRecord(i int, from *C.struct_abi_result) {
	record := &c.records[i]

	// The caller's own key needs no copy. An append and a listing get their keys from libkho.
	if c.items != nil && c.op != opAppend && c.op != opListGroup {
		record.Key = c.items[i].Key
	} else if from.key != nil {
		record.Key = C.GoBytes(from.key, C.int(from.key_len))
	}

	version := Version{uint64(from.version.counter), uint32(from.version.writer)}
	switch {
	case from.outcome == C.ABI_IN_DOUBT:
		// The key and the value are copied, because the caller may reuse them before Resolve.
		record.Err = &InDoubtError{
			Operation:  Operation(opNames[c.op]),
			Collection: c.collection,
			Key:        append([]byte(nil), record.Key...),
			Value:      append([]byte(nil), c.items[i].Value...),
			Token:      *(*Token)(unsafe.Pointer(&from.token)),
			cause:      c.failure(Code(from.status), C.GoString(from.detail)),
			contextErr: contextError(c.ctx),
		}
	case from.status == C.ABI_ECHANGED:
		record.Err = &ChangedError{Version: version, cause: c.failure(ErrChanged, "")}
	case from.status != 0:
		record.Err = c.failure(Code(from.status), C.GoString(from.detail))
	default:
		record.Version, record.Deleted = version, from.deleted != 0
		record.Hash = *(*[16]byte)(unsafe.Pointer(&from.hash))
		if c.op != opPut && c.op != opAppend {
			record.Length = int(from.value_len)
		}
		if from.expires_s != 0 {
			record.Expires = time.Unix(int64(from.expires_s), 0)
		}
		if c.op == opGet || c.op == opScan || c.withValues || c.op == opFeed && !record.Deleted {
			record.Value = C.GoBytes(from.value, C.int(from.value_len))
		}
	}
}

var levels = map[C.int]Level{
	C.ABI_EVENT_INFO: LevelInfo, C.ABI_EVENT_WARNING: LevelWarning, C.ABI_EVENT_ERROR: LevelError,
}

func newEvent(completion *C.struct_abi_completion) Event {
	from := (*C.struct_abi_event)(completion.records)
	return Event{
		Time:    time.UnixMilli(int64(from.time_ms)),
		Level:   levels[from.level],
		Name:    C.GoString(&from.code[0]),
		Node:    C.GoString(&from.node[0]),
		Cause:   Code(from.error),
		Message: C.GoString(&from.message[0]),
	}
}
