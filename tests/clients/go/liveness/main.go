// An application for the fault suite's scenario "minority" (jepsen-tests/suite/src/minority.rs).
// It appends, subscribes and consumes with default settings, and retries whatever fails.
package main

import (
	"context"
	"errors"
	"fmt"
	"log"
	"os"
	"time"

	"github.com/google/uuid"
	"github.com/kurrent-io/KurrentDB-Client-Go/kurrentdb"
)

const (
	groupName = "liveness"
	pause     = 100 * time.Millisecond // between appends, and before a retry
)

var stream = "go-" + uuid.NewString()

func appendEvents(ctx context.Context, client *kurrentdb.Client) error {
	for {
		event := kurrentdb.EventData{EventID: uuid.New(), EventType: "Counted", ContentType: kurrentdb.ContentTypeJson, Data: []byte("{}")}
		result, err := client.AppendToStream(ctx, stream, kurrentdb.AppendToStreamOptions{}, event)
		if err != nil {
			return err
		}
		fmt.Println("append", result.NextExpectedVersion)
		time.Sleep(pause)
	}
}

func subscribe(ctx context.Context, client *kurrentdb.Client) error {
	subscription, err := client.SubscribeToStream(ctx, stream, kurrentdb.SubscribeToStreamOptions{From: kurrentdb.Start{}})
	if err != nil {
		return err
	}
	defer subscription.Close()
	for {
		message := subscription.Recv()
		if message.SubscriptionDropped != nil {
			return message.SubscriptionDropped.Error
		}
		if message.EventAppeared != nil {
			fmt.Println("subscription", message.EventAppeared.OriginalEvent().EventNumber)
		}
	}
}

func consume(ctx context.Context, client *kurrentdb.Client) error {
	err := client.CreatePersistentSubscription(ctx, stream, groupName, kurrentdb.PersistentStreamSubscriptionOptions{StartFrom: kurrentdb.Start{}})
	var failure *kurrentdb.Error
	exists := errors.As(err, &failure) && failure.Code() == kurrentdb.ErrorCodeResourceAlreadyExists
	if err != nil && !exists {
		return err
	}
	consumer, err := client.SubscribeToPersistentSubscription(ctx, stream, groupName, kurrentdb.SubscribeToPersistentSubscriptionOptions{})
	if err != nil {
		return err
	}
	defer consumer.Close()
	for {
		message := consumer.Recv()
		if message.SubscriptionDropped != nil {
			return message.SubscriptionDropped.Error
		}
		if message.EventAppeared != nil {
			if err := consumer.Ack(message.EventAppeared.Event); err != nil {
				return err
			}
			fmt.Println("group", message.EventAppeared.Event.OriginalEvent().EventNumber)
		}
	}
}

func keepRunning(name string, activity func(context.Context, *kurrentdb.Client) error) {
	settings, err := kurrentdb.ParseConnectionString(os.Getenv("ANNALS_URL"))
	if err != nil {
		log.Fatal(err)
	}
	settings.Logger = kurrentdb.NoopLogging()
	client, err := kurrentdb.NewClient(settings)
	if err != nil {
		log.Fatal(err)
	}
	for {
		log.Println(name, activity(context.Background(), client))
		time.Sleep(pause)
	}
}

func main() {
	fmt.Println("started")
	go keepRunning("append", appendEvents)
	go keepRunning("subscription", subscribe)
	keepRunning("group", consume)
}
