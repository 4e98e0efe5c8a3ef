package main

import (
	"context"
	"encoding/json"
	"errors"
	"log"
	"time"

	"dedup.invalid/dedup"
	"github.com/ThreeDotsLabs/watermill/components/requeuer"
	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/ThreeDotsLabs/watermill/message/router/middleware"
)

func chargeOnce(msg *message.Message) ([]*message.Message, error) {
	key := dedup.Key{ID: msg.UUID, Fingerprint: dedup.Fingerprint(msg.Payload)}
	result, err := dedup.ProcessOnce(msg.Context(), client, topic, key,
		func(ctx context.Context, _ dedup.Work) ([]*message.Message, error) { return charge(ctx, msg) },
		dedup.WhenBlocked(dedup.WaitUnlessInDoubt), dedup.WithCodec(encode, decode))
	if err != nil {
		log.Printf("message %s: %v", msg.UUID, err) // the poison queue logs nothing
		return nil, err
	}
	return result.Value()
}

func encode(messages []*message.Message) ([]byte, error) { return json.Marshal(messages) }

func decode(body []byte) (messages []*message.Message, err error) {
	err = json.Unmarshal(body, &messages)
	for i, m := range messages {
		messages[i] = m.Copy() // restores the unexported fields
	}
	return messages, err
}

func addHandlers(router *message.Router, sub message.Subscriber, pub message.Publisher) error {
	poison, poisonErr := middleware.PoisonQueueWithFilter(pub, topic+".poison",
		func(err error) bool { return !errors.Is(err, context.Canceled) })
	setAside, heldErr := middleware.PoisonQueueWithFilter(pub, topic+".held",
		func(err error) bool { return errors.Is(err, dedup.ErrInDoubt) })
	router.AddHandler("charge", topic, sub, topic+".receipts", pub, chargeOnce).
		AddMiddleware(poison, retry.Middleware, setAside)
	_, err := requeuer.NewRequeuer(requeuer.Config{
		Router: router, Subscriber: sub, SubscribeTopic: topic + ".held", Publisher: pub, Delay: time.Second,
		GeneratePublishTopic: func(requeuer.GeneratePublishTopicParams) (string, error) { return topic, nil },
	}, router.Logger())
	return errors.Join(poisonErr, heldErr, err)
}
