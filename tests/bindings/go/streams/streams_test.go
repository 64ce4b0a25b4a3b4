// These tests compare objects with local files, and run the standard library's code on them. They need
// the collection "scans" at KHO_CLUSTER.
package streams

import (
	"archive/tar"
	"archive/zip"
	"bufio"
	"bytes"
	"compress/gzip"
	"compress/zlib"
	"context"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"io/fs"
	"log"
	"math/rand"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"syscall"
	"testing"
	"time"

	"kho.example/kho"
)

const name = "go/a"

var (
	ctx    = context.Background()
	client = must(kho.Open(ctx, ""))
	data   = must(io.ReadAll(io.LimitReader(rand.New(rand.NewSource(1)), 2<<20+5)))
	plain  kho.ObjectOptions
)

func must[T any](result T, err error) T {
	if err != nil {
		panic(err)
	}
	return result
}

func store(write func(io.Writer) error) *kho.ObjectReader {
	must(client.WriteObject(ctx, "scans", name, plain, write))
	return must(client.OpenObject(ctx, "scans", name))
}

func storeBytes(content []byte) *kho.ObjectReader {
	return store(func(w io.Writer) error { _, err := w.Write(content); return err })
}

// outcome describes a result and the kind of its error.
func outcome[T any](result T, err error) string {
	for _, kind := range []error{fs.ErrClosed, fs.ErrNotExist, syscall.EINVAL} {
		if errors.Is(err, kind) {
			return kind.Error()
		}
	}
	return fmt.Sprint(result, err)
}

func same(t *testing.T, what string, got, want any) {
	t.Helper()
	if got != want {
		t.Fatalf("%s: got %v, but want %v", what, got, want)
	}
}

func sum(r io.Reader) uint32 { return crc32.ChecksumIEEE(must(io.ReadAll(r))) }

type file interface {
	io.ReadSeekCloser
	io.ReaderAt
}

// randomCalls returns the outcomes of a seed's calls on a file whose first byte has the position base.
func randomCalls(seed int64, f file, base, size int64) (outcomes []string) {
	random := rand.New(rand.NewSource(seed))
	for step := 0; step < 100; step++ {
		p := make([]byte, random.Intn([]int{2, 100, 70_000, 1_500_000}[random.Intn(4)]))
		if step >= 90 {
			f.Close()
			p = append(p, 0) // A closed file accepts an empty ReadAt.
		}
		var result string
		switch random.Intn(3) {
		case 0:
			result = "Read " + outcome(f.Read(p))
		case 1:
			result = "ReadAt " + outcome(f.ReadAt(p, base+random.Int63n(size+2)))
		default:
			if step >= 90 {
				continue // Only a file refuses to seek once it is closed.
			}
			offset, whence := random.Int63n(2*size+5)-size-2, random.Intn(3)
			if whence == io.SeekStart {
				offset += base
			}
			position, err := f.Seek(offset, whence)
			result = "Seek " + outcome(position-base, err)
		}
		outcomes = append(outcomes, fmt.Sprint(result, " ", crc32.ChecksumIEEE(p)))
	}
	return outcomes
}

func TestAReaderAgreesWithAFile(t *testing.T) {
	path := filepath.Join(t.TempDir(), "twin")
	for _, size := range []int64{0, 1, 16385, int64(len(data))} {
		storeBytes(data[:size]).Close()
		for i, bounds := range [][2]int64{{0, size}, {size / 3, size - size/4}, {size / 2, size / 2}, {size, size}} {
			start, length, seed := bounds[0], bounds[1]-bounds[0], size+int64(i)
			same(t, "writing the file", os.WriteFile(path, data[start:start+length], 0o600), nil)
			reader := must(client.OpenObjectRange(ctx, "scans", name, start, length))
			same(t, "before the range", outcome(reader.ReadAt(make([]byte, 2), start-1)), syscall.EINVAL.Error())
			want := randomCalls(seed, must(os.Open(path)), 0, length)
			for step, got := range randomCalls(seed, reader, start, length) {
				same(t, fmt.Sprintf("range %v of %d, step %d", bounds, size, step), got, want[step])
			}
			same(t, "Seek after Close", must(reader.Seek(0, io.SeekEnd)), start+length)
		}
	}
	same(t, "absent", outcome(client.OpenObject(ctx, "scans", "go/absent")), outcome(os.Open(path+".absent")))
}

func TestAWriterAgreesWithAFile(t *testing.T) {
	random := rand.New(rand.NewSource(1))
	for _, limit := range []int{1, 3, 2000, 300_000} {
		twin, writer := must(os.CreateTemp(t.TempDir(), "")), must(client.CreateObject(ctx, "scans", name, plain))
		for step := 0; step < 20; step++ {
			if step == 17 {
				twin.Close()
				must(writer.Commit())
			}
			p := data[step:][:random.Intn(limit)]
			same(t, "Write", outcome(writer.Write(p)), outcome(twin.Write(p)))
		}
		same(t, "the data", sum(must(client.OpenObject(ctx, "scans", name))), sum(must(os.Open(twin.Name()))))
	}
}

func TestArchivesAreWrittenAndRead(t *testing.T) {
	reader := store(func(w io.Writer) error {
		archive := zip.NewWriter(w)
		must(must(archive.Create("scan")).Write(data))
		return archive.Close()
	})
	same(t, "zip", sum(must(must(zip.NewReader(reader, reader.Info.Size)).Open("scan"))), crc32.ChecksumIEEE(data))

	members := tar.NewReader(store(func(w io.Writer) error {
		archive := tar.NewWriter(w)
		for _, member := range [][]byte{data[1:], data} {
			same(t, "a header", archive.WriteHeader(&tar.Header{Name: "scan", Size: int64(len(member))}), nil)
			must(archive.Write(member))
		}
		return archive.Close()
	}))
	must(members.Next())
	must(members.Next()) // This seeks over the first member.
	same(t, "tar", sum(members), crc32.ChecksumIEEE(data))

	reader = store(func(w io.Writer) error {
		for _, member := range [][]byte{data[:500], data[500:]} {
			compressor := gzip.NewWriter(w)
			must(compressor.Write(member))
			same(t, "closing", compressor.Close(), nil)
		}
		return nil
	})
	same(t, "gzip", sum(must(gzip.NewReader(reader))), crc32.ChecksumIEEE(data))
}

func TestHTTPServesObjectsAndRanges(t *testing.T) {
	whole, part := storeBytes(data), must(client.OpenObjectRange(ctx, "scans", name, 7, 2<<20-9))
	for _, ranges := range []string{"", "bytes=1048570-1048580", "bytes=-5", "bytes=9000000-"} {
		serve := func(content io.ReadSeeker) string {
			request, response := httptest.NewRequest("GET", "/", nil), httptest.NewRecorder()
			request.Header.Set("Range", ranges)
			must(content.Seek(0, io.SeekStart))
			http.ServeContent(response, request, "", time.Time{}, content)
			return fmt.Sprint(response.Code, response.Header(), sum(response.Body))
		}
		same(t, ranges, serve(whole), serve(bytes.NewReader(data)))
		same(t, ranges, serve(io.NewSectionReader(part, 7, 2<<20-9)), serve(bytes.NewReader(data[7:2<<20-2])))
	}
}

func TestAFunctionThatFailsStoresNothing(t *testing.T) {
	_, err := client.WriteObject(ctx, "scans", "go/failed", plain, func(w io.Writer) error {
		must(w.Write(data))
		return io.ErrNoProgress
	})
	same(t, "the error", err, io.ErrNoProgress)
	defer func() {
		same(t, "the panic", recover(), "mistake")
		same(t, "the object", outcome(client.StatObject(ctx, "scans", "go/failed")), fs.ErrNotExist.Error())
	}()
	must(client.WriteObject(ctx, "scans", "go/failed", plain, func(w io.Writer) error {
		must(w.Write(data))
		panic("mistake")
	}))
}

// A wrapper is a compressor or an archive, with the writer that takes its data.
type wrapper struct {
	io.Writer
	io.Closer
}

func TestAnOpenWrapperStoresNothing(t *testing.T) {
	for kind, wrap := range map[string]func(io.Writer) wrapper{
		"compress/gzip": func(w io.Writer) wrapper { c := gzip.NewWriter(w); return wrapper{c, c} },
		"compress/zlib": func(w io.Writer) wrapper { c := zlib.NewWriter(w); return wrapper{c, c} },
		"archive/zip":   func(w io.Writer) wrapper { a := zip.NewWriter(w); return wrapper{must(a.Create("scan")), a} },
		"archive/tar": func(w io.Writer) wrapper {
			a := tar.NewWriter(w)
			same(t, "a header", a.WriteHeader(&tar.Header{Name: "scan", Size: int64(len(data))}), nil)
			return wrapper{a, a}
		},
	} {
		old := store(func(w io.Writer) error {
			closed := wrap(w)
			defer closed.Close()
			_, err := closed.Write(data)
			return err
		}).Info

		_, err := client.WriteObject(ctx, "scans", name, plain, func(w io.Writer) error {
			_, err := wrap(w).Write(data)
			return err
		})
		same(t, kind, errors.Is(err, kho.ErrCanceled) && strings.Contains(err.Error(), "is still open"), true)
		same(t, "the object after "+kind, must(client.StatObject(ctx, "scans", name)).ETag, old.ETag)
	}

	// A small object gets only the header before the deferred Close.
	writer := must(client.CreateObject(ctx, "scans", name, plain))
	compressor := gzip.NewWriter(writer)
	defer compressor.Close()
	must(compressor.Write(data[:5]))
	_, err := writer.Commit()
	same(t, "the error", strings.Contains(fmt.Sprint(err), "a compress/gzip.Writer around the object is still open"), true)

	buffered := store(func(w io.Writer) error {
		buffer := bufio.NewWriter(w)
		compressor := gzip.NewWriter(buffer)
		must(compressor.Write(data))
		return errors.Join(compressor.Close(), buffer.Flush())
	})
	same(t, "gzip above a buffer", sum(must(gzip.NewReader(buffered))), crc32.ChecksumIEEE(data))
}

// A splitter stores each write as an object.
type splitter struct{}

func (splitter) Write(p []byte) (int, error) { return int(storeBytes(p).Info.Size), nil }

func TestAProgramMaySplitACompressedStream(t *testing.T) {
	compressor := gzip.NewWriter(splitter{})
	must(compressor.Write(data[:5]))
	same(t, "closing", compressor.Close(), nil)
}

type lines chan string

func (l lines) Write(p []byte) (int, error) {
	l <- string(p)
	return len(p), nil
}

func TestAForgottenWriterIsReported(t *testing.T) {
	logged, events := make(lines, 10), make(lines, 10)
	log.SetOutput(logged)
	defer log.SetOutput(os.Stderr)
	own := must(kho.Open(ctx, "", kho.WithLog(func(event kho.Event) {
		if event.Name == "object_discarded" {
			events <- event.Message
		}
	})))
	begin := func(size int) *kho.ObjectWriter {
		writer := must(own.CreateObject(ctx, "scans", name, plain))
		must(writer.Write(data[:size]))
		return writer
	}
	must(begin(1).Commit())
	begin(1).Abort()
	begin(0).Close()
	same(t, "warnings without a mistake", len(logged), 0)
	begin(1).Close()
	same(t, "warnings after Close", len(logged), 1)
	begin(1)
	for start := time.Now(); len(events) < 2 && time.Since(start) < time.Minute; time.Sleep(time.Millisecond) {
		runtime.GC()
	}
	same(t, "events after a collection", len(events), 2)
	open := begin(1)
	own.Close()
	same(t, "warnings after closing the client", len(logged), 3)
	open.Close()
	same(t, "warnings in the end", len(logged), 3)
	same(t, "it names the collection", strings.Contains(<-logged, "'scans' was written but not committed"), true)

	writer := must(client.CreateObject(ctx, "scans", name, plain))
	compressor, before := gzip.NewWriter(writer), len(logged)
	must(writer.Commit())
	same(t, "a late Close fails", compressor.Close() != nil, true)
	same(t, "warnings after a late Close", len(logged), before+1)
}
