package dedup

import (
	"context"
	"crypto/tls"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"regexp"
	"syscall"
)

// Permanent marks a handler's error as one that no retry can fix. The key completes as failed, and
// the message and its duplicates get [ErrPermanentFailure]. Permanent(nil) is nil.
func Permanent(err error) error { return mark(err, true) }

// OutcomeUnknown marks a handler's error as one after which the effect may have happened. The key is
// not released, so the topic's on_failure applies once the lease has expired. OutcomeUnknown(nil) is nil.
//
// The client treats these errors in the same way: context, network and EOF errors, an HTTPStatusCode()
// of 502 or 504, the usual texts of gRPC and database drivers, and any error after the handler's
// context has ended. Dial, DNS and certificate errors are ordinary failures, because the request was
// never sent. No such list is complete, so use on_failure=hold for work that must not repeat.
func OutcomeUnknown(err error) error { return mark(err, false) }

func mark(err error, permanent bool) error {
	if err == nil {
		return nil
	}
	return &markedError{err, permanent}
}

type markedError struct {
	error
	permanent bool
}

func (m *markedError) Unwrap() error        { return m.error }
func (m *markedError) DedupPermanent() bool { return m.permanent }

// A failure says what an error implies about the effect. Among joined errors, the highest wins.
type failure int

const (
	ordinary failure = iota
	notConnected
	permanent
	uncertain
)

func classify(err error) failure {
	switch e := err.(type) {
	case nil:
		return ordinary
	case interface{ DedupPermanent() bool }:
		if e.DedupPermanent() {
			return permanent
		}
		return uncertain
	case coded:
		// A nested call passes on its uncertainty, but its permanent failure concerns only its own key.
		if kind := code(e.DedupCode()); kind == ErrOutcomeUnknown || kind == ErrLeaseLost || kind == errNotAResult {
			return uncertain
		}
		return ordinary
	case *net.DNSError, *tls.CertificateVerificationError:
		return notConnected
	case *net.OpError:
		if e.Op == "dial" || e.Op == "proxyconnect" {
			return notConnected
		}
		return uncertain
	case *url.Error:
		// net/http does not export most of its errors for a lost connection.
		if e.Op == "parse" || classify(e.Err) == notConnected {
			return notConnected
		}
		return uncertain
	case interface{ Unwrap() error }:
		if cause := classify(e.Unwrap()); cause != ordinary {
			return cause
		}
	case interface{ Unwrap() []error }:
		highest := ordinary
		for _, cause := range e.Unwrap() {
			highest = max(highest, classify(cause))
		}
		return highest
	}
	if e, ok := err.(interface{ Timeout() bool }); ok && e.Timeout() {
		return uncertain
	}
	for _, target := range interruptions {
		// errors.Is would also search the causes, which are already classified.
		if e, ok := err.(interface{ Is(error) bool }); err == target || (ok && e.Is(target)) {
			return uncertain
		}
	}
	if e, ok := err.(interface{ HTTPStatusCode() int }); ok {
		if status := e.HTTPStatusCode(); status == http.StatusBadGateway || status == http.StatusGatewayTimeout {
			return uncertain
		}
	}
	if interruptionText.MatchString(fmt.Sprint(err)) {
		return uncertain
	}
	return ordinary
}

// gRPC, database drivers and errors formatted with %v keep only the text of their cause.
var interruptionText = regexp.MustCompile(`(?i)deadline ?exceeded|context canceled|i/o timeout|timed out|: (unexpected )?EOF$|` +
	`connection reset|broken pipe|(invalid|bad|terminating) connection|error reading from server|transport is closing|RST_STREAM`)

var interruptions = []error{context.Canceled, context.DeadlineExceeded, io.EOF, io.ErrUnexpectedEOF, syscall.ECONNRESET, syscall.EPIPE}
