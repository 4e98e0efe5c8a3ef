package dedup

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"math"
	"math/big"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"
	"time"
	"unsafe"
)

var replays atomic.Int64

// replay delivers a new key twice, and returns the duplicate's value.
func replay[T any](f *fixture, value T) (T, error) { return replayAs[T](f, value) }

func replayAs[U, T any](f *fixture, value T) (U, error) {
	key := Key{ID: fmt.Sprint(replays.Add(1))}
	first := must(ProcessOnce(background, f.client, f.topic, key, func(context.Context, Work) (T, error) { return value, nil }))
	f.equal(must(first.Value()), value)
	return must(ProcessOnce(background, f.client, f.topic, key, func(context.Context, Work) (U, error) { panic("ran twice") })).Value()
}

func TestResultsReplayUnchanged(t *testing.T) {
	f := setUp(t, nil)
	for _, text := range []string{"", "null", "€\x00<", "\xff\x00\xfe"} {
		f.equal(must(replay(f, text)), text)
		f.equal(must(replay(f, []byte(text))), []byte(text))
	}
	for _, value := range []any{nil, "text", []byte("bytes"), object{"a": []any{1.5, nil}}} {
		f.equal(must(replay(f, value)), value)
	}
	type receipt struct {
		ID    int64
		At    time.Time
		Total *big.Int
		Raw   json.RawMessage
		Image []byte
		Lines []string `json:",omitempty"`
	}
	r := &receipt{math.MaxInt64, time.Now(), new(big.Int).Lsh(big.NewInt(1), 80), []byte(`{"a": 1}`), []byte{0xff}, []string{}}
	f.equal(must(json.Marshal(must(replay(f, r)))), must(json.Marshal(r)))
	f.equal(must(replay(f, receipt{ID: 1})).ID, int64(1))
	f.equal(must(replay[*receipt](f, nil)), (*receipt)(nil))
	f.equal(errOf(replay(f, struct{}{})), nil)
	f.equal(f.warnings.Load(), int64(0))
}

type panicsInJSON struct{}

func (panicsInJSON) MarshalJSON() ([]byte, error) { panic("broken") }

func TestResultThatWouldChangeIsNotStored(t *testing.T) {
	f := setUp(t, nil)
	type promotesMarshalJSON struct {
		time.Time
		Cents int
	}
	type skipsField struct {
		At time.Time `json:"-"`
	}
	type node struct{ Next *node }
	cycle := &node{}
	cycle.Next = cycle
	errs := []error{
		errOf(replay(f, struct{ cents int }{990})),
		errOf(replay(f, struct{ at time.Time }{time.Now()})),
		errOf(replay(f, struct{ Name string }{"\xff"})),
		errOf(replay(f, map[string]bool{"\xff": true})),
		errOf(replay(f, object{"id": int64(1<<53 + 1)})),
		errOf(replay(f, object{"image": []byte{1}})),
		errOf(replay[any](f, struct{ Name string }{"a"})),
		errOf(replay[io.Reader](f, strings.NewReader("a"))),
		errOf(replay(f, promotesMarshalJSON{time.Now(), 990})),
		errOf(replay(f, math.Inf(1))),
		errOf(replay(f, skipsField{time.Now()})),
		errOf(replay(f, cycle)),
		errOf(replay(f, panicsInJSON{})),
		errOf(replay(f, strings.Repeat("x", 70_000))),
	}
	for _, err := range errs {
		f.failed(err, ErrNoResult, Ack)
	}
	f.equal(f.warnings.Load(), int64(len(errs)))
}

func TestResultOfAnotherTypeIsNotAZeroValue(t *testing.T) {
	f := setUp(t, nil)
	for _, value := range []any{nil, "7", []any{}} {
		f.failed(errOf(replayAs[int](f, value)), ErrNoResult, Ack)
	}
	f.failed(errOf(replayAs[int](f, (*int)(nil))), ErrNoResult, Ack)
	fromNode := Result[string]{Duplicate: true, stored: &storedResult{MediaType: mediaV8, Binary: []byte{0xff}}}
	f.failed(errOf(fromNode.Value()), ErrNoResult, Ack)
	f.failed(errOf(Result[int]{}.Value()), ErrNoResult, Hold)
}

func TestHandlerMayReuseItsBuffers(t *testing.T) {
	f := setUp(t, nil)
	messages, buffer := [][]byte{[]byte("a"), []byte("b"), []byte("a")}, []byte{0xff, 0}
	zeroCopyKey := func(m []byte) Key { return Key{ID: unsafe.String(&m[0], len(m))} }
	f.intercept("", func(r *http.Request) (*http.Response, error) {
		if r.Method == "GET" { // without the policy, b is claimed only after a has run
			return outage(r)
		}
		return forward(r)
	})
	for _, group := range []Option{WithGroup("singly"), WithGroup("together")} {
		messages[0][0], messages[1][0] = 'a', 'b'
		outcomes := ProcessBatch(background, f.client, f.topic, messages, zeroCopyKey, func(_ context.Context, _ []byte, work Work) ([]byte, error) {
			messages[0][0], messages[1][0], buffer[1] = 'x', 'x', work.Key[0]
			return buffer, nil
		}, group)
		clear(must(outcomes[2].Result.Value()))
		f.equal(must(outcomes[2].Result.Value()), []byte("\xffa"))
		for _, key := range []string{"a", "b"} {
			f.equal(must(must(f.once(key, f.mustNotRun, group)).Value()), "\xff"+key)
		}
		f.intercept("", forward)
	}
}
