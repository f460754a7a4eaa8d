// Tokens, API keys and LDAP passwords. tests/identity/test_clients.py describes the cases, and runs these tests.

package clients

import (
	"context"
	"encoding/json"
	"os"
	"testing"

	"github.com/kurrent-io/KurrentDB-Client-Go/kurrentdb"
	"google.golang.org/grpc/metadata"
)

type credentialsCase struct{ Name, URL, Token, Stream, Forbidden string }

func credentialsCases(t *testing.T, list string) []credentialsCase {
	text := os.Getenv("ANNALS_CREDENTIALS")
	if text == "" {
		t.Skip("tests/identity/run provides the cases")
	}
	var lists map[string][]credentialsCase
	must(t, json.Unmarshal([]byte(text), &lists))
	return lists[list]
}

// application is a client with the context that its calls use.
type application struct {
	client *kurrentdb.Client
	ctx    context.Context
}

func newApplication(t *testing.T, given credentialsCase) application {
	settings, err := kurrentdb.ParseConnectionString(given.URL)
	must(t, err)
	settings.Logger = kurrentdb.NoopLogging()
	client, err := kurrentdb.NewClient(settings)
	must(t, err)
	t.Cleanup(func() { client.Close() })

	ctx, cancel := context.WithTimeout(t.Context(), 2*patience)
	t.Cleanup(cancel)
	if given.Token != "" {
		ctx = metadata.AppendToOutgoingContext(ctx, "authorization", "Bearer "+given.Token)
	}
	return application{client, ctx}
}

func (a application) append(stream string) ([]uint64, error) {
	result, err := a.client.AppendToStream(a.ctx, stream, kurrentdb.AppendToStreamOptions{}, events(3, "OrderPlaced")...)
	if err != nil {
		return nil, err
	}
	return upTo(int(result.NextExpectedVersion) + 1), nil
}

func (a application) read(stream string) ([]uint64, error) {
	return read(a.ctx, a.client, stream, kurrentdb.ReadStreamOptions{}, 10)
}

func (a application) subscribe(stream string) ([]uint64, error) {
	subscription, err := a.client.SubscribeToStream(a.ctx, stream, kurrentdb.SubscribeToStreamOptions{From: kurrentdb.Start{}})
	if err != nil {
		return nil, err
	}
	defer subscription.Close()
	var revisions []uint64
	for len(revisions) < 3 {
		got := subscription.Recv()
		if got.SubscriptionDropped != nil {
			return nil, got.SubscriptionDropped.Error
		}
		if got.EventAppeared != nil {
			revisions = append(revisions, got.EventAppeared.OriginalEvent().EventNumber)
		}
	}
	return revisions, nil
}

func (a application) consume(stream string) ([]uint64, error) {
	consumer, err := a.client.SubscribeToPersistentSubscription(a.ctx, stream, "readers",
		kurrentdb.SubscribeToPersistentSubscriptionOptions{})
	if err != nil {
		return nil, err
	}
	defer consumer.Close()
	var revisions []uint64
	for len(revisions) < 3 {
		got := consumer.Recv()
		if got.SubscriptionDropped != nil {
			return nil, got.SubscriptionDropped.Error
		}
		if err := consumer.Ack(got.EventAppeared.Event); err != nil {
			return nil, err
		}
		revisions = append(revisions, got.EventAppeared.Event.OriginalEvent().EventNumber)
	}
	return revisions, nil
}

type operation struct {
	name string
	run  func(stream string) ([]uint64, error)
}

func TestCredentialsGrantWhatThePrefixRuleAllows(t *testing.T) {
	for _, given := range credentialsCases(t, "accepted") {
		t.Run(given.Name, func(t *testing.T) {
			a := newApplication(t, given)
			// The subscription comes before the read, because it waits until a follower has the events.
			for _, each := range []operation{{"append", a.append}, {"subscribe", a.subscribe}, {"read", a.read}, {"consume", a.consume}} {
				revisions, err := each.run(given.Stream)
				must(t, err)
				expect(t, each.name, revisions, upTo(3)...)

				if _, err := each.run(given.Forbidden); !has(err, kurrentdb.ErrorCodeAccessDenied) {
					t.Errorf("%s outside of the rule: got %v", each.name, err)
				}
			}
		})
	}
}

func TestCredentialsThatAreBadAreRejected(t *testing.T) {
	for _, given := range credentialsCases(t, "rejected") {
		t.Run(given.Name, func(t *testing.T) {
			a := newApplication(t, given)
			for _, each := range []operation{{"append", a.append}, {"read", a.read}} {
				if _, err := each.run(given.Stream); !has(err, kurrentdb.ErrorCodeUnauthenticated) {
					t.Errorf("%s: got %v", each.name, err)
				}
			}
		})
	}
}
