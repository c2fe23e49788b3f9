package mycorrizal

// #include "events.h"
import "C"

import (
	"context"
	"fmt"
)

// A Code is a class of errors. Use it as the target of [errors.Is] or [errors.As].
type Code int

// The error codes. The manual's error reference describes each under its C name.
const (
	ErrInvalid        Code = C.MYCO_EINVAL        // An argument is invalid.
	ErrNoMemory       Code = C.MYCO_ENOMEM        // The node is near its memory limit.
	ErrTimeout        Code = C.MYCO_ETIMEDOUT     // The call timed out. A write had no effect.
	ErrNotFound       Code = C.MYCO_ENOTFOUND     // The key or object does not exist.
	ErrExists         Code = C.MYCO_EEXISTS       // The object exists with incompatible options.
	ErrConflict       Code = C.MYCO_ECONFLICT     // A condition of the write did not hold.
	ErrTooLarge       Code = C.MYCO_ETOOBIG       // A key, value, message or batch is too large.
	ErrFull           Code = C.MYCO_EFULL         // A queue is full. Retry after a short delay.
	ErrUnavailable    Code = C.MYCO_EUNAVAILABLE  // The call had no effect. Retry later.
	ErrOutcomeUnknown Code = C.MYCO_EUNKNOWN      // The write may have taken effect.
	ErrNotLeader      Code = C.MYCO_ENOTLEADER    // This node is not the leader.
	ErrFenced         Code = C.MYCO_EFENCED       // The lock or leadership was lost.
	ErrClosed         Code = C.MYCO_ECLOSED       // The node has stopped, or the object was closed or deleted.
	ErrCanceled       Code = C.MYCO_ECANCELED     // The call was cancelled. A write had no effect.
	ErrIO             Code = C.MYCO_EIO           // A disk or network operation failed.
	ErrNoSpace        Code = C.MYCO_ENOSPC        // A bucket, stream or disk is full.
	ErrCorrupt        Code = C.MYCO_ECORRUPT      // Stored data is corrupt.
	ErrProtocol       Code = C.MYCO_EPROTO        // A peer sent an invalid message.
	ErrVersion        Code = C.MYCO_EVERSION      // A node is too old for the operation.
	ErrAddressInUse   Code = C.MYCO_EADDRINUSE    // Another program listens on the address.
	ErrDenied         Code = C.MYCO_EDENIED       // A credential or permission is missing.
	ErrPolicy         Code = C.MYCO_EPOLICY       // A policy failed or rejected the operation.
	ErrLua            Code = C.MYCO_ELUA          // Lua code raised an error.
	ErrNoResponders   Code = C.MYCO_ENORESPONDERS // The request's subject has no subscriber.
	ErrWrongCluster   Code = C.MYCO_EWRONGCLUSTER // A peer or directory belongs to another cluster.
	ErrBusy           Code = C.MYCO_EBUSY         // The lock or resource is in use.
	ErrUnsupported    Code = C.MYCO_ENOTSUP       // The object does not support the operation.
	ErrNotConnected   Code = C.MYCO_ENOTCONN      // There is no connection to the peer.
	ErrRange          Code = C.MYCO_ERANGE        // A number is out of range.
	ErrMissed         Code = C.MYCO_ECOMPACTED    // A subscription missed messages or changes.
	ErrTooManyFiles   Code = C.MYCO_EMFILE        // The process lacks file descriptors.
)

func (c Code) Error() string { return "mycorrizal: " + C.GoString(C.myco_strerror(C.int(c))) }

// Is makes [ErrTimeout] match [context.DeadlineExceeded], like the timeouts of package net.
func (c Code) Is(target error) bool { return c == ErrTimeout && target == context.DeadlineExceeded }

// A detailedError is a code with a message that names the cause.
type detailedError struct {
	code    Code
	message string
}

func (e *detailedError) Error() string { return "mycorrizal: " + e.message }
func (e *detailedError) Unwrap() error { return e.code }

var errNodeClosed = errorf(ErrClosed, "the node is closed")

func errorf(code Code, format string, args ...any) error {
	return &detailedError{code, fmt.Sprintf(format, args...)}
}

// statusError converts a status of the library, which is 0 on success.
func statusError(status C.int, message string) error {
	switch {
	case status == 0:
		return nil
	case message == "":
		return Code(status)
	}
	return &detailedError{Code(status), message}
}
