package millstream

import (
	"cmp"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"google.golang.org/genproto/googleapis/rpc/errdetails"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	pb "millstream.dev/sdk/go/millstream/v1"
)

// Error is a failure reported by the cluster or detected by the client. Use [errors.As] to get it.
type Error struct {
	// Reason is a name from errors.proto without its prefix, such as "UNKNOWN_TOPIC", or
	// "CLIENT_CLOSED". Newer servers may add reasons. An unknown numeric reason has the form
	// "REASON_99".
	Reason string
	// Message is a human-readable description.
	Message string
	// Retriable reports whether the same call may succeed later.
	Retriable bool
	// Indeterminate reports whether the change may have taken effect despite the error.
	Indeterminate bool
	// Partition is set if Poll cannot continue in a partition until Seek changes its position.
	Partition *TopicPartition

	// The next four fields describe a PERMISSION_DENIED, and are empty for other reasons.

	// Principal is the caller, such as "User:orders". It is empty if a broker denies writing or
	// fetching a single partition, because that response has only a message.
	Principal string
	// Operation is the missing permission, such as "WRITE".
	Operation string
	// ResourceType is "topic", "group" or "cluster".
	ResourceType string
	// Resource is the name of the topic or group. It is a topic's id in hexadecimal if the request
	// had only the id, and the caller may not describe the topic.
	Resource string

	retryAfter time.Duration
	cause      error
	// The server lacks a method that every broker has.
	wrongNode bool
}

// Error returns the message and the reason.
func (e *Error) Error() string { return fmt.Sprintf("millstream: %s (%s)", e.Message, e.Reason) }

// Unwrap returns the error of the context or the token callback if that caused the failure.
func (e *Error) Unwrap() error { return e.cause }

// transient reports whether to try again. All requests of this client are safe to repeat.
func (e *Error) transient() bool { return e.Retriable || e.Indeterminate }

// blocksLogin reports whether the credentials were rejected or could not be sent.
func (e *Error) blocksLogin() bool {
	return e != nil && !e.transient() && (e.Reason == "UNAUTHENTICATED" || e.Reason == "INVALID_CONFIG")
}

// isDenial reports whether the call needs a new permission or other credentials to succeed.
func (e *Error) isDenial() bool {
	return e.blocksLogin() || e.Reason == "PERMISSION_DENIED" && !e.transient()
}

// describeDenial fills in what the client knows about a denial in the result for one partition.
func (e *Error) describeDenial(operation, topic string) {
	if e.Reason == "PERMISSION_DENIED" {
		e.Operation, e.ResourceType, e.Resource = operation, "topic", topic
	}
}

func (e *Error) withLoginBackoff() *Error {
	e.retryAfter = max(e.retryAfter, loginBackoff)
	return e
}

// orNil keeps a nil pointer from becoming an error that is not nil.
func (e *Error) orNil() error {
	if e == nil {
		return nil
	}
	return e
}

// For errors without advice, such as the client's own.
var retriableReasons = strings.Fields(`UNKNOWN_TOPIC UNKNOWN_PARTITION NOT_LEADER LEADER_NOT_AVAILABLE
	FENCED_LEADER_EPOCH UNKNOWN_LEADER_EPOCH NOT_ENOUGH_REPLICAS NOT_ENOUGH_REPLICAS_AFTER_APPEND
	OFFSET_NOT_AVAILABLE THROTTLED TIMED_OUT NODE_SHUTTING_DOWN STORAGE_ERROR DISK_FULL NOT_CONTROLLER
	QUORUM_UNAVAILABLE NOT_COORDINATOR COORDINATOR_LOADING STALE_MEMBER_EPOCH UNRELEASED_INSTANCE UNAVAILABLE`)

var reasonsByCode = map[codes.Code]string{
	codes.DeadlineExceeded:  "TIMED_OUT",
	codes.InvalidArgument:   "INVALID_REQUEST",
	codes.PermissionDenied:  "PERMISSION_DENIED",
	codes.Unauthenticated:   "UNAUTHENTICATED",
	codes.ResourceExhausted: "REQUEST_TOO_LARGE",
}

func newError(reason, format string, arguments ...any) *Error {
	return &Error{
		Reason:    reason,
		Message:   fmt.Sprintf(format, arguments...),
		Retriable: slices.Contains(retriableReasons, reason),
	}
}

func closedError() *Error { return newError("CLIENT_CLOSED", "the client is closed") }

// timeoutError adds the last failure, if there was one: it usually says what to mend.
func timeoutError(message string, last *Error, cause error) *Error {
	e := newError("TIMED_OUT", "%s", message)
	if last != nil {
		e.Message += "; the last attempt failed with " + last.Reason + ": " + last.Message
	}
	e.cause = cause
	return e
}

func (e *Error) advised(advice pb.RetryAdvice) *Error {
	switch advice {
	case pb.RetryAdvice_RETRY_ADVICE_NEVER:
		e.Retriable = false
	case pb.RetryAdvice_RETRY_ADVICE_LATER, pb.RetryAdvice_RETRY_ADVICE_AFTER_REFRESH:
		e.Retriable = true
	}
	return e
}

type partitionResult interface {
	GetError() pb.ErrorReason
	GetMessage() string
	GetRetry() pb.RetryAdvice
}

// resultError returns nil for a success.
func resultError(result partitionResult) *Error {
	number := int32(result.GetError())
	if number == 0 {
		return nil
	}
	name := strings.TrimPrefix(pb.ErrorReason_name[number], "ERROR_REASON_")
	return newError(cmp.Or(name, fmt.Sprint("REASON_", number)), "%s", result.GetMessage()).advised(result.GetRetry())
}

func callError(address string, err error) *Error {
	if own, ok := err.(*Error); ok {
		return own
	}
	e := statusError(address, err)
	if e.Reason == "UNAUTHENTICATED" {
		return e.withLoginBackoff()
	}
	return e
}

func statusError(address string, err error) *Error {
	s := status.Convert(err)
	for _, detail := range s.Details() {
		if info, ok := detail.(*errdetails.ErrorInfo); ok && info.Domain == "millstream.dev" {
			e := newError(info.Reason, "%s", s.Message())
			e.Indeterminate = info.Metadata["indeterminate"] == "true"
			if e.Reason == "PERMISSION_DENIED" {
				e.Principal, e.Operation = info.Metadata["principal"], info.Metadata["operation"]
				e.ResourceType, e.Resource = info.Metadata["resource_type"], info.Metadata["resource"]
			}
			if ms, err := strconv.ParseUint(info.Metadata["retry_after_ms"], 10, 32); err == nil {
				e.retryAfter = duration(uint32(ms))
			}
			return e.advised(pb.RetryAdvice(pb.RetryAdvice_value["RETRY_ADVICE_"+info.Metadata["retry"]]))
		}
	}
	e := newError(cmp.Or(reasonsByCode[s.Code()], "UNAVAILABLE"), "%s: %s", address, s.Message())
	if e.wrongNode = s.Code() == codes.Unimplemented; e.wrongNode {
		e.Message += "; this server is not a Millstream broker"
	}
	// A broker with TLS just hangs up on a client that it does not accept.
	if strings.Contains(e.Message, "server preface") {
		e.Message += "; if the broker uses TLS, check WithTLS and the client's certificate"
	}
	return e
}
