// These tests cover the streams of objects.
package tests

import (
	"bytes"
	"context"
	"io"
	"reflect"
	"testing"
	"testing/iotest"
	"time"

	"kho.example/kho"
)

var (
	scan  = bytes.Repeat([]byte("0123456789"), 250_000)
	plain kho.ObjectOptions
)

func setUpObjects(t *testing.T) (*kho.Client, string) {
	client, name := setUp(t)
	settings := kho.Collection{Name: name + ".objects", Objects: true, Separator: "/", Expiry: true}
	expect(t, client.CreateCollection(background, settings), nil)
	return client, settings.Name
}

func begin(ctx context.Context, client *kho.Client, scans string, data []byte, options kho.ObjectOptions) *kho.ObjectWriter {
	writer := must(client.CreateObject(ctx, scans, "1/a", options))
	must(writer.Write(data))
	return writer
}

func TestObjectsAreWrittenReadListedAndDeleted(t *testing.T) {
	client, scans := setUpObjects(t)
	options := kho.ObjectOptions{IfAbsent: true, Expires: time.Unix(4e9, 0),
		Metadata: map[string]string{"content-type": "image/png", "case": "hồ sơ 17"}}
	info := must(begin(kho.WithActor(background, "Lan"), client, scans, scan, options).Commit())
	expect(t, errorOf(begin(background, client, scans, value, options).Commit()), kho.ErrChanged)

	reader := must(client.OpenObjectRange(background, scans, "1/a", 3, 2<<20))
	defer reader.Close()
	seen := []kho.ObjectInfo{reader.Info, must(client.StatObject(background, scans, "1/a"))}
	visit := func(info kho.ObjectInfo) error { seen = append(seen, info); return nil }
	expect(t, client.ListObjects(background, scans, visit), nil)
	expect(t, client.ListObjectGroup(background, scans, "1", visit), nil)
	expect(t, client.ListObjectGroup(background, scans, "2", visit), nil)
	want := kho.ObjectInfo{Name: "1/a", Size: int64(len(scan)), ETag: info.ETag, Modified: info.Modified,
		Expires: options.Expires, Metadata: options.Metadata}
	if !reflect.DeepEqual(seen, []kho.ObjectInfo{want, want, want, want}) ||
		!bytes.Equal(must(io.ReadAll(reader)), scan[3:3+2<<20]) {
		t.Fatalf("the data or the properties differ: %v", seen)
	}

	unchanged := kho.ObjectOptions{IfETag: &info.ETag}
	must(begin(background, client, scans, value, unchanged).Commit())
	small := must(client.OpenObject(background, scans, "1/a"))
	expect(t, iotest.TestReader(small, value), nil)
	small.Close()
	expect(t, errorOf(small.Read(nil)), kho.ErrClosed)
	expect(t, client.DeleteObject(background, scans, "1/a", unchanged), kho.ErrChanged)
	expect(t, client.DeleteObject(background, scans, "1/a\x00", plain), kho.ErrInvalid)
	expect(t, client.DeleteObject(kho.WithActor(background, "\n"), scans, "1/a", plain), kho.ErrInvalid)
	expect(t, client.DeleteObject(background, scans, "1/a", plain), nil)
	expect(t, errorOf(client.OpenObject(background, scans, "1/a")), kho.ErrNotFound)
}

func TestOnlyACommitExposesAnObject(t *testing.T) {
	client, scans := setUpObjects(t)
	expect(t, begin(background, client, scans, scan, plain).Close(), kho.ErrCanceled)

	other := connect()
	orphan := begin(background, other, scans, scan, plain)
	other.Close()
	expect(t, errorOf(orphan.Commit()), kho.ErrClosed)

	ctx, cancel := context.WithCancel(background)
	writer := begin(ctx, client, scans, scan, plain)
	resume := pauseNodes(t)
	time.AfterFunc(50*time.Millisecond, cancel)
	expect(t, errorOf(writer.Write(make([]byte, 8<<20))), context.Canceled)
	resume()
	expect(t, errorOf(writer.Commit()), context.Canceled)
	expect(t, errorOf(client.StatObject(background, scans, "1/a")), kho.ErrNotFound)
}
