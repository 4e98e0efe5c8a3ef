// The declarations that the README's examples assume. A test appends the examples.
package main

import (
	"context"
	"fmt"
	"net/http"
	"os"
	"time"

	"dedup.invalid/dedup"
)

type Message struct {
	ID   string
	Body []byte
	Time time.Time
}

type Receipt struct{ Cents int }

type Queue struct{}

func (Queue) Poll() []Message                { return []Message{message, message, {}} }
func (Queue) Ack(Message)                    { fmt.Println("ack") }
func (Queue) Requeue(Message, time.Duration) { fmt.Println("requeue") }
func (Queue) Reject(Message)                 { fmt.Println("reject") }

var (
	ctx       = context.Background()
	client, _ = dedup.New(dedup.Config{})
	message   = Message{ID: "order-1"}
	queue     Queue
	examples  []func() error
)

func charge(context.Context, Message) (Receipt, error) {
	fmt.Println("charge")
	return Receipt{990}, nil
}

func sendEmail()                         { fmt.Println("email") }
func traceparent(context.Context) string { return "" }

func main() {
	for _, example := range examples {
		if err := example(); err != nil {
			panic(err)
		}
	}
}
