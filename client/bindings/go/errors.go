//go:build linux && cgo

// This file has the error types, and their relation to errors.Is and errors.As.

package kho

// #include "abi.h"
import "C"

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"syscall"
)

// A Code is one of libkho's error codes, or a negated errno. It is a target for [errors.Is].
type Code int

// These are the codes that programs commonly handle. libkho's error.h lists all of them.
const (
	ErrNotFound         Code = C.ABI_ENOTFOUND         // No record has this key.
	ErrUnavailable      Code = C.ABI_EUNAVAILABLE      // A majority of the replicas is unreachable.
	ErrDeadline         Code = C.ABI_EDEADLINE         // It also matches context.DeadlineExceeded.
	ErrCanceled         Code = C.ABI_ECANCELED         // It also matches context.Canceled.
	ErrInDoubt          Code = C.ABI_EINDOUBT          // Every InDoubtError matches it.
	ErrDamaged          Code = C.ABI_EDAMAGED          // No replica has an intact copy.
	ErrKeySize          Code = C.ABI_EKEYSIZE          // A key must have 1 to MaxKeySize bytes.
	ErrValueSize        Code = C.ABI_EVALUESIZE        // A value may have at most MaxValueSize bytes.
	ErrCollectionName   Code = C.ABI_ECOLLECTIONNAME   // A name has 1 to 64 of a-z 0-9 . _ -
	ErrNoCollection     Code = C.ABI_ENOCOLLECTION     // The collection does not exist.
	ErrCollectionExists Code = C.ABI_ECOLLECTIONEXISTS // A collection already has this name.
	ErrConflict         Code = C.ABI_ECONFLICT         // Another value has the same version.
	ErrToken            Code = C.ABI_ETOKEN            // The token belongs to another write.
	ErrChanged          Code = C.ABI_ECHANGED          // Every ChangedError matches it.
	ErrNoExpiry         Code = C.ABI_ENOEXPIRY         // The collection's Expiry is off.
	ErrLocked           Code = C.ABI_ELOCKED           // The record is locked, and cannot change.
	ErrCursor           Code = C.ABI_ECURSOR           // The feed's cursor is invalid or too old.
	ErrNotApplied       Code = C.ABI_ENOTAPPLIED       // The write in doubt never takes effect.
	ErrUndecidable      Code = C.ABI_EUNDECIDABLE      // The write stays in doubt permanently.
	ErrClosed           Code = C.ABI_ECLOSED           // The client, scan or feed is closed.
	ErrInvalid          Code = -Code(syscall.EINVAL)   // An argument or an option is invalid.
	ErrLibrary          Code = -Code(syscall.ELIBACC)  // libkho is missing or too old.
)

// These are the codes of a secured cluster. The [*Error] of a denial names the missing right.
const (
	ErrDenied      Code = C.ABI_EDENIED        // The client lacks a right or a role.
	ErrCertFiles   Code = C.ABI_ECERTFILES     // A certificate file is unusable.
	ErrCertExpired Code = C.ABI_ECERTEXPIRED   // The client's certificate has expired.
	ErrCertIssuer  Code = C.ABI_ECERTISSUER    // The client's CA is not trusted.
	ErrCertName    Code = C.ABI_ECERTNAME      // The client has a wrong domain or role.
	ErrCertRevoked Code = C.ABI_ECERTREVOKED   // The client's certificate is revoked.
	ErrNodeExpired Code = C.ABI_ENODEEXPIRED   // A node's certificate has expired.
	ErrNodeIssuer  Code = C.ABI_ENODEISSUER    // A node's CA is not trusted.
	ErrNodeName    Code = C.ABI_ENODENAME      // A node has a wrong name, or is revoked.
	ErrPlaintext   Code = C.ABI_EPLAINTEXT     // The cluster needs the option "certs".
	ErrNoTLS       Code = C.ABI_ENOTLS         // A node has no certificate.
	ErrTLS         Code = C.ABI_ETLS           // TLS failed for another reason.
	ErrUnsigned    Code = C.ABI_EUNSIGNED      // No admin has signed the cluster map.
	ErrQuota       Code = C.ABI_EQUOTA         // The collection's quota is used up.
	ErrAudit       Code = C.ABI_EAUDIT         // Too many nodes cannot write their audit logs.
	ErrHeld        Code = C.ABI_EHELD          // A legal hold preserves the records.
	ErrTooManyKeys Code = -Code(syscall.E2BIG) // The keys must be erased in parts.
)

// Error returns the general description of the code.
func (c Code) Error() string { return "kho: " + describe(c).Message }

// A Class groups the codes that a caller handles in the same way. It is a target for [errors.Is].
// Handle an [InDoubtError] first, and treat a class that you do not know as ClassOther.
type Class int

// These are the classes of errors.
const (
	// The record or the collection does not exist. Create it, or continue without it.
	ClassNotFound Class = C.ABI_CLASS_NOT_FOUND
	// An argument is invalid. Correct the call.
	ClassInvalid Class = C.ABI_CLASS_INVALID
	// The call assumed a state that does not hold. Read the state again, and make a new call.
	ClassConflict Class = C.ABI_CLASS_CONFLICT
	// The client is short of a resource, or a concurrent event interrupted the call. Retry soon.
	ClassTransient Class = C.ABI_CLASS_TRANSIENT
	// Nodes are unreachable or overloaded. Retry with growing pauses.
	ClassUnavailable Class = C.ABI_CLASS_UNAVAILABLE
	// The write may be stored. Resolve it with its token, and never repeat it as a new write.
	ClassInDoubt Class = C.ABI_CLASS_IN_DOUBT
	// Later writes hide whether the write was applied, and resolving it cannot help. If it has
	// competed with other writes and none had a condition, a newer one has won, so continue as
	// after a success. Otherwise check the record for your change. On a busy key, a change of the
	// cluster map can cause this error.
	ClassUndecidable Class = C.ABI_CLASS_UNDECIDABLE
	// The program has cancelled the call or closed the client. Stop the work.
	ClassCanceled Class = C.ABI_CLASS_CANCELED
	// A right is missing, or a certificate is refused. Ask an admin for a grant or a certificate.
	ClassDenied Class = C.ABI_CLASS_DENIED
	// A condition such as a full disk, a quota, a legal hold or a lock prevents the call. Retry
	// after it has ended.
	ClassBlocked Class = C.ABI_CLASS_BLOCKED
	// An address, a key, a clock or another part of the setup is wrong. Correct what the message
	// names.
	ClassMisconfigured Class = C.ABI_CLASS_MISCONFIGURED
	// Data is corrupt or lost. Repair it, or use another copy.
	ClassDamaged Class = C.ABI_CLASS_DAMAGED
	// The failure is unexpected, and has no general remedy. Report its message.
	ClassOther Class = C.ABI_CLASS_OTHER
)

// Error returns the name of the class. No call returns a Class as its error.
func (c Class) Error() string {
	if name, ok := classNames[c]; ok {
		return "kho: error class " + name
	}
	return fmt.Sprintf("kho: unknown error class %d", int(c))
}

// An Error describes the failure of a call, or of one record of a call.
type Error struct {
	Code      Code
	Name      string // the stable name of the code, such as "ENOTFOUND"
	Class     Class  // what to do about the error
	Retryable bool   // whether the same call may succeed after a pause
	Message   string // for people: the call, the cause, and the nodes to blame
}

// errorf returns an error whose message replaces the general description of its code.
func errorf(code Code, format string, args ...any) *Error {
	err := describe(code)
	err.Message = fmt.Sprintf(format, args...)
	return &err
}

// Error returns the message, with the package's name as a prefix.
func (e *Error) Error() string { return "kho: " + e.Message }

// Unwrap returns the code.
func (e *Error) Unwrap() error { return e.Code }

// Is reports whether target is the error's class, or the corresponding error of the packages
// context, io/fs and syscall.
func (e *Error) Is(target error) bool {
	return target == e.Class ||
		e.Code == ErrNotFound && target == fs.ErrNotExist ||
		e.Code == ErrDenied && target == fs.ErrPermission ||
		e.Code == ErrClosed && target == fs.ErrClosed ||
		e.Code == ErrInvalid && target == syscall.EINVAL ||
		e.Code == ErrCanceled && target == context.Canceled ||
		e.Code == ErrDeadline && target == context.DeadlineExceeded
}

// A ChangedError reports a write whose [Condition] is false. Nothing was written.
type ChangedError struct {
	Version Version // the record's current version; the zero value if the key is absent

	cause *Error // nil if the program has built the error
}

// Error returns the message of the underlying [*Error].
func (e *ChangedError) Error() string { return e.Unwrap().Error() }

// Unwrap returns an [*Error] with the code [ErrChanged].
func (e *ChangedError) Unwrap() error {
	if e.cause == nil {
		err := describe(ErrChanged)
		return &err
	}
	return e.cause
}

// An Operation is a kind of write.
type Operation string

// These are the operations that can be in doubt.
const (
	OpPut    Operation = "put"
	OpAppend Operation = "append"
	OpDelete Operation = "delete"
)

// A Token identifies a write that is in doubt. It is valid for one day, in any process and with the
// client for any language.
type Token [64]byte

// An InDoubtError reports a write that may be stored now or later. Pass it to [Client.Resolve],
// unless its class is [ClassUndecidable].
//
// The exported fields are all that Resolve needs, and share no memory with the call's arguments. A
// program may store them, for example with encoding/json, and resolve the write in another process.
type InDoubtError struct {
	Operation  Operation
	Collection string
	Key        []byte // for an append, the key that was generated
	Value      []byte // empty for a delete
	Token      Token

	cause      *Error // nil if no attempt has reported one
	contextErr error  // set if the call's context had ended
}

// Error returns the message of the underlying [*Error].
func (e *InDoubtError) Error() string { return e.Unwrap().Error() }

// Unwrap returns an [*Error]. Its code is [ErrInDoubt], unless a retry cannot help.
func (e *InDoubtError) Unwrap() error {
	if e.cause == nil {
		err := describe(ErrInDoubt)
		return &err
	}
	return e.cause
}

// Is reports whether target is [ErrInDoubt], or the error of a context that interrupted the write.
func (e *InDoubtError) Is(target error) bool {
	return target == ErrInDoubt || e.contextErr != nil && target == e.contextErr
}

// A BatchError reports a batch in which some records failed. The others have succeeded.
//
// [errors.Is] and [errors.As] examine the errors of all records, and stop at the first match. To
// resolve every write that is in doubt, go through Records.
type BatchError struct {
	Records []Record // the result for each record of the batch, in order
}

// Error returns the number of failed records and the first failure.
func (e *BatchError) Error() string {
	var first error
	failed := 0
	for i := range e.Records {
		if e.Records[i].failed() {
			if failed++; failed == 1 {
				first = e.Records[i].Err
			}
		}
	}
	return fmt.Sprintf("%v (%d of %d records failed)", first, failed, len(e.Records))
}

// Is reports whether the error of any failed record matches target.
func (e *BatchError) Is(target error) bool {
	return e.anyFailure(func(err error) bool { return errors.Is(err, target) })
}

// As sets target to the first error of a failed record that matches it.
func (e *BatchError) As(target any) bool {
	return e.anyFailure(func(err error) bool { return errors.As(err, target) })
}

func (e *BatchError) anyFailure(matches func(error) bool) bool {
	for i := range e.Records {
		if e.Records[i].failed() && matches(e.Records[i].Err) {
			return true
		}
	}
	return false
}
