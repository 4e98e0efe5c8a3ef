package main

import (
	"context"
	"encoding/hex"
	"fmt"
	"log"
	"slices"
	"strconv"
	"time"

	"dedup.invalid/dedup"
	"github.com/twmb/franz-go/pkg/kgo"
)

const batchSize = 100

type consumer struct {
	kafka *kgo.Client
	dedup *dedup.Client
}

func (c consumer) run(ctx context.Context) error {
	for {
		fetches := c.kafka.PollRecords(ctx, batchSize)
		if ctx.Err() != nil {
			return nil
		}
		fetches.EachError(func(_ string, partition int32, err error) { log.Printf("partition %d: %v", partition, err) })
		partitions := map[int32][]*kgo.Record{}
		for _, record := range fetches.Records() {
			partitions[record.Partition] = append(partitions[record.Partition], record)
		}
		for _, records := range partitions {
			// A shutdown lets the batch finish, because canceled work has an unknown outcome.
			ctx := context.WithoutCancel(ctx)
			finished, err := c.process(ctx, records)
			if err != nil {
				return err
			}
			if err := c.kafka.CommitRecords(ctx, finished...); err != nil {
				log.Printf("the commit failed, so the records may return as duplicates: %v", err)
			}
		}
		c.kafka.AllowRebalance()
	}
}

// process handles records of one partition, and returns those that may be committed.
func (c consumer) process(ctx context.Context, records []*kgo.Record) ([]*kgo.Record, error) {
	for i, outcome := range dedup.ProcessBatch(ctx, c.dedup, topic, records, key, handle, dedup.WithGroup(group)) {
		switch dedup.AdviceFor(outcome.Err) {
		case dedup.Ack:
		case dedup.DeadLetter:
			if err := c.deadLetter(ctx, outcome.Message, outcome.Err); err != nil {
				return nil, fmt.Errorf("writing a dead letter: %w", err)
			}
		case dedup.Hold:
			c.pauseAndSeek(outcome.Message, outcome.Err)
			return records[:i], nil
		default:
			return nil, outcome.Err
		}
	}
	return records, nil
}

// The record's key is the event id. Hex keeps different binary ids different.
func key(record *kgo.Record) dedup.Key {
	return dedup.Key{ID: hex.EncodeToString(record.Key), Fingerprint: dedup.Fingerprint(record.Value), SentAt: sentAt(record)}
}

// A replayed dead letter has its original time in a header.
func sentAt(record *kgo.Record) time.Time {
	if i := slices.IndexFunc(record.Headers, isSentAt); i >= 0 {
		if ms, err := strconv.ParseInt(string(record.Headers[i].Value), 10, 64); err == nil {
			return time.UnixMilli(ms)
		}
	}
	return record.Timestamp
}

func isSentAt(header kgo.RecordHeader) bool { return header.Key == "sent-at" }

func handle(ctx context.Context, record *kgo.Record, _ dedup.Work) (struct{}, error) {
	return struct{}{}, charge(ctx, record.Value)
}

// pauseAndSeek has the record delivered again after a delay. Other partitions keep moving.
func (c consumer) pauseAndSeek(record *kgo.Record, reason error) {
	log.Printf("partition %d waits at offset %d: %v", record.Partition, record.Offset, reason)
	partition := map[string][]int32{topic: {record.Partition}}
	c.kafka.PauseFetchPartitions(partition)
	c.kafka.SetOffsets(map[string]map[int32]kgo.EpochOffset{
		topic: {record.Partition: {Epoch: record.LeaderEpoch, Offset: record.Offset}},
	})
	time.AfterFunc(dedup.RetryAfter(reason), func() { c.kafka.ResumeFetchPartitions(partition) })
}

func (c consumer) deadLetter(ctx context.Context, record *kgo.Record, reason error) error {
	headers := append(slices.DeleteFunc(slices.Clone(record.Headers), isSentAt),
		kgo.RecordHeader{Key: "sent-at", Value: strconv.AppendInt(nil, sentAt(record).UnixMilli(), 10)},
		kgo.RecordHeader{Key: "error", Value: []byte(reason.Error())})
	letter := &kgo.Record{Topic: topic + ".dead", Key: record.Key, Value: record.Value, Headers: headers}
	return c.kafka.ProduceSync(ctx, letter).FirstErr()
}
