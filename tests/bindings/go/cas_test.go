// This file tests Update, the feed, and expiry times.

package tests

import (
	"context"
	"errors"
	"fmt"
	"reflect"
	"testing"
	"time"

	"kho.example/kho"
)

func setUpCAS(t *testing.T) (*kho.Client, string) {
	client, name := setUp(t)
	collection := kho.Collection{Name: name + ".cas", Expiry: true}
	expect(t, client.CreateCollection(background, collection), nil)
	return client, collection.Name
}

func increment(value []byte, found bool) ([]byte, error) {
	if !found {
		return []byte{1}, nil
	}
	return []byte{value[0] + 1}, nil
}

func TestConcurrentUpdatesAreEachAppliedOnce(t *testing.T) {
	const goroutines, updates = 4, 10
	client, collection := setUpCAS(t)
	ctx, cancel := context.WithTimeout(background, time.Minute)
	defer cancel()
	var results [goroutines * updates]byte
	done := start(goroutines, func(i int) error {
		for j := 0; j < updates; j++ {
			attempts := 0
			record, err := client.Update(ctx, collection, key, func(value []byte, found bool) ([]byte, error) {
				if attempts++; attempts > 1 {
					t.Error("the updates of one client compete")
				}
				return increment(value, found)
			})
			if err != nil {
				return err
			}
			results[i*updates+j] = record.Value[0]
		}
		return nil
	})
	for i := 0; i < goroutines; i++ {
		expect(t, <-done, nil)
	}
	distinct := map[byte]bool{}
	for _, result := range results {
		distinct[result] = true
	}
	counter := must(client.Get(background, collection, key)).Value[0]
	if len(distinct) != len(results) || int(counter) != len(results) {
		t.Fatalf("the counter is %d, and the updates returned %v", counter, results)
	}
}

func TestUpdateStartsAgainOnlyAfterAConflict(t *testing.T) {
	client, collection := setUpCAS(t)
	expires, calls := time.Unix(4_000_000_000, 0), 0
	must(client.Update(background, collection, key, func(value []byte, found bool) ([]byte, error) {
		if calls++; calls == 1 {
			must(client.PutItem(background, collection, kho.Item{Key: key, Value: []byte{7}, Expires: expires}))
		}
		return increment(value, found)
	}))
	record := must(client.Get(background, collection, key))
	if calls != 2 || record.Value[0] != 8 || !record.Expires.Equal(expires) {
		t.Fatalf("after %d calls, the record is %+v", calls, record)
	}

	_, err := client.Update(background, collection, key, func([]byte, bool) ([]byte, error) {
		calls++
		return nil, &kho.Error{Code: kho.ErrUnavailable, Retryable: true}
	})
	expect(t, err, kho.ErrUnavailable)
	if calls != 3 {
		t.Fatal("an error of the function was retried")
	}

	must(client.Update(background, collection, key, func([]byte, bool) ([]byte, error) {
		return nil, kho.DeleteRecord
	}))
	expect(t, errorOf(client.Get(background, collection, key)), kho.ErrNotFound)
}

// An update that is cancelled while its write is in flight reports that write as in doubt, and does
// not start again. The loop searches for the delay that cancels it at that point.
func TestUpdateEndsInDoubt(t *testing.T) {
	client, collection := setUpCAS(t)
	delay := 100 * time.Microsecond
	for attempt := 0; attempt < 1000; attempt++ {
		key, calls := numbered(attempt), 0
		ctx, cancel := context.WithCancel(background)
		_, err := client.Update(ctx, collection, key, func([]byte, bool) ([]byte, error) {
			calls++
			time.AfterFunc(delay, cancel)
			return value, nil
		})
		cancel()
		var inDoubt *kho.InDoubtError
		if err == nil {
			delay /= 2
			continue
		} else if !errors.As(err, &inDoubt) {
			expect(t, errorOf(client.Get(background, collection, key)), kho.ErrNotFound)
			delay += delay/2 + 10*time.Microsecond
			continue
		}
		if calls != 1 {
			t.Fatalf("the function ran %d times", calls)
		}
		if _, verdict := client.Resolve(background, inDoubt); verdict == nil {
			expect(t, errorOf(client.Get(background, collection, key)), nil)
		} else {
			expect(t, verdict, kho.ErrNotApplied)
			expect(t, errorOf(client.Get(background, collection, key)), kho.ErrNotFound)
		}
		return
	}
	t.Fatal("no update ended in doubt")
}

func TestTimesOutOfRangeAreRejected(t *testing.T) {
	client, collection := setUpCAS(t)
	for _, seconds := range []int64{-1, 0, 1 << 32} {
		item := kho.Item{Key: key, Value: value, Expires: time.Unix(seconds, 0)}
		expect(t, errorOf(client.PutItem(background, collection, item)), kho.ErrInvalid)
	}
	negative := kho.Collection{Name: "negative", Retention: -time.Hour}
	expect(t, client.CreateCollection(background, negative), kho.ErrInvalid)
}

func TestASlipLeavesTheRecordUnchanged(t *testing.T) {
	client, collection := setUpCAS(t)
	written := must(client.Put(background, collection, key, value))
	withoutValue := must(client.Stat(background, collection, key))
	expect(t, errorOf(client.Put(background, collection, key, withoutValue.Value)), kho.ErrInvalid)
	expect(t, errorOf(client.PutBatch(background, collection, []kho.Item{{Key: key}})), kho.ErrInvalid)
	expect(t, errorOf(client.Update(background, collection, key, func([]byte, bool) ([]byte, error) {
		return nil, nil
	})), kho.ErrInvalid)
	inSeconds := kho.Collection{Name: "nanoseconds", Retention: 365 * 86400}
	expect(t, client.CreateCollection(background, inSeconds), kho.ErrInvalid)
	if record := must(client.Get(background, collection, key)); record.Version != written.Version {
		t.Fatalf("the record is now %+v", record)
	}

	must(client.Put(background, collection, key, []byte{}))
	must(client.Put(background, collection, key, must(client.Get(background, collection, key)).Value))
}

func TestAVersionHasOneTextForm(t *testing.T) {
	version := must(kho.ParseVersion("12-000000ff"))
	if version != (kho.Version{Counter: 12, Writer: 255}) || version.String() != "12-000000ff" {
		t.Fatalf("the version is %v", version)
	}
	for _, text := range []string{"", "12", "12.255", "12-ff", "9223372036854775808-000000ff"} {
		expect(t, errorOf(kho.ParseVersion(text)), kho.ErrInvalid)
	}
}

func TestFeedContinuesAfterCancellation(t *testing.T) {
	client, collection := setUpCAS(t)
	must(client.Put(background, collection, key, value))
	feed := client.Feed(collection, kho.FeedOptions{})
	resume := pauseNodes(t)
	expect(t, interrupt(func(ctx context.Context) error { return errorOf(feed.Next(ctx)) }), context.Canceled)
	resume()
	var changes string
	for page := (kho.FeedPage{}); !page.CaughtUp; {
		page = must(feed.Next(background))
		for _, record := range page.Records {
			changes += fmt.Sprintf("%s=%s", record.Key, record.Value)
		}
	}
	if changes != "key=value" {
		t.Fatalf("the changes are %q", changes)
	}
	feed.Close()
	expect(t, errorOf(feed.Next(background)), kho.ErrClosed)
}

// A feed scans only if there are more records than partitions. Its cursor then has the kind 5 and a
// stride (client/lib/feed/cursor.c). The feed is resumed after its first page.
func TestFeedScansOnlyInDiskOrder(t *testing.T) {
	client, collection := setUpCAS(t)
	items, want := make([]kho.Item, 5000), map[string]string{}
	for i := range items {
		items[i] = kho.Item{Key: numbered(i), Value: numbered(-i)}
		want[string(items[i].Key)] = string(items[i].Value)
	}
	must(client.PutBatch(background, collection, items))
	for _, diskOrder := range []bool{false, true} {
		feed := client.Feed(collection, kho.FeedOptions{DiskOrder: diskOrder})
		page := must(feed.Next(background))
		feed.Close()
		feed = client.Feed(collection, kho.FeedOptions{Cursor: page.Cursor, DiskOrder: diskOrder})
		got, scanned := map[string]string{}, false
		for !page.CaughtUp {
			page = must(feed.Next(background))
			scanned = scanned || page.Cursor[25] == 5 && page.Cursor[18] != 0
			for _, record := range page.Records {
				got[string(record.Key)] = string(record.Value)
			}
		}
		feed.Close()
		if scanned != diskOrder || !reflect.DeepEqual(got, want) {
			t.Fatalf("DiskOrder is %v: scanned is %v, with %d records", diskOrder, scanned, len(got))
		}
	}
}
