//go:build linux && cgo

// This file has erasures and their receipts.

package kho

import "context"

// A Receipt is the proof of an erasure.
type Receipt struct {
	Bytes    []byte // contains the erased keys; 'kho receipt verify' reads it from NAME.receipt
	Complete bool   // no file of any node holds an erased value any more
}

// Erase deletes 1 to 4,096 keys, and has the nodes erase them from disk. It needs a secured cluster
// and the right "erase". Store the receipt, and pass it to [Client.AdvanceReceipt] daily until it
// is complete.
//
// After [ErrNotFound], nothing was deleted, because the cluster has no record or tombstone of the
// key that the message names; see [Client.EraseWith]. After any other error, records may have been
// deleted without a receipt, so repeat the call. The message of [ErrHeld] names the legal hold's case.
//
// In a collection of objects, a key stands for the object with all of its uploads. After
// [ErrTooManyKeys], use [Client.ErasePart].
func (c *Client) Erase(ctx context.Context, collection string, keys [][]byte) (Receipt, error) {
	return c.ErasePart(ctx, collection, keys, 0, 1)
}

// ErasePart works like [Client.Erase], with the parts of [Client.EraseGroupsPart].
func (c *Client) ErasePart(ctx context.Context, collection string, keys [][]byte, part, parts uint16) (Receipt, error) {
	return c.receipt(ctx, &call{op: opErase, collection: collection, items: keyItems(keys),
		part: part, parts: parts})
}

// EraseGroups works like [Client.Erase] for 1 to 256 groups, such as "42" for "42/name". The
// default deadline is a minute longer than usual. It fails with [ErrTooManyKeys] if the groups have
// more than 4,096 keys.
func (c *Client) EraseGroups(ctx context.Context, collection string, groups [][]byte) (Receipt, error) {
	return c.EraseGroupsPart(ctx, collection, groups, 0, 1)
}

// EraseGroupsPart works like [Client.EraseGroups], but erases only one part of the groups' keys.
// parts is a power of two, and part is counted from 0.
func (c *Client) EraseGroupsPart(ctx context.Context, collection string, groups [][]byte, part, parts uint16) (Receipt, error) {
	return c.receipt(ctx, &call{op: opEraseGroups, collection: collection, items: keyItems(groups),
		part: part, parts: parts})
}

// EraseOptions are the options of [Client.EraseWith].
type EraseOptions struct {
	Groups       bool   // each key is the name of a group, as for [Client.EraseGroups]
	Part, Parts  uint16 // as for [Client.EraseGroupsPart]; 0 parts mean 1
	AcceptAbsent bool   // also erase the keys that have no record, because backups may have one
}

// EraseWith works like [Client.Erase], with options.
func (c *Client) EraseWith(ctx context.Context, collection string, keys [][]byte, options EraseOptions) (Receipt, error) {
	op := opErase
	if options.Groups {
		op = opEraseGroups
	}
	return c.receipt(ctx, &call{op: op, collection: collection, items: keyItems(keys),
		part: options.Part, parts: options.Parts, absentOK: options.AcceptAbsent})
}

// AdvanceReceipt returns a newer receipt in place of the one with these Bytes.
func (c *Client) AdvanceReceipt(ctx context.Context, receipt []byte) (Receipt, error) {
	return c.receipt(ctx, &call{op: opAdvanceReceipt, items: []Item{{Value: receipt}}})
}

func (c *Client) receipt(ctx context.Context, call *call) (Receipt, error) {
	err := c.do(ctx, call)
	return call.receipt, err
}
