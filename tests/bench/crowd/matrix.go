package main

// This file executes the commands of matrix.py for one store. The rows are in matrix_rows.go.

import (
	"context"
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"log"
	"math/rand/v2"
	"os"
	"regexp"
	"slices"
	"strings"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"
)

// A row is one kind of request of `./dev bench --matrix`.
type row struct {
	Name   string  `json:"name"`
	About  string  `json:"about"`
	Must   float64 `json:"must"`   // The least ratio of kvd's rate to etcd's, or 0.
	Writes bool    `json:"writes"` // All stores run this row equally often, so that their contents stay equal.
	Alone  bool    `json:"alone"`  // The row makes its own history in a new cluster, so it has no aged variant.

	in     folder                // Default: an empty folder with the name of the row.
	setUp  func(*scene)          // Runs once, and is not timed.
	before func(*scene, int)     // Runs for each operation of a slice before the slice begins, and is not timed.
	do     func(*scene, int) any // One operation. All stores must return the same result.
}

// A folder is a prefix with `count` keys, whose values have `size` bytes.
type folder struct {
	prefix      string
	count, size int
}

func (r row) folder() folder {
	if r.in.prefix == "" {
		return folder{r.Name + "/", r.in.count, r.in.size}
	}
	return r.in
}

// A scene is the state of the current row. Its client is connected to the leader.
type scene struct {
	*client
	folder
	ctx       context.Context // Ends with the row.
	revision  int64
	revisions []int64
	lease     clientv3.LeaseID
	leases    []clientv3.LeaseID
	session   *concurrency.Session
	events    clientv3.WatchChan
	renewals  pb.Lease_LeaseKeepAliveClient
}

const (
	usualSize = 256
	txnSize   = 128
)

// The values and the IDs of leases are the same for each store, so that responses can be compared.
var (
	allValues string
	nextValue int
	lastLease clientv3.LeaseID
)

// newValue returns bytes that do not compress. Only the main goroutine may call it.
func newValue(size int) string {
	start := nextValue % (len(allValues) - size)
	nextValue += size
	return allValues[start : start+size]
}

func (s *scene) key(i int) string { return key(s.prefix, i) }

// subfolder returns a prefix that only the operation `i` uses.
func (s *scene) subfolder(i int) string { return s.key(i) + "/" }

func (s *scene) now() int64 { return must(s.Get(s.ctx, "none")).Header.Revision }

func (s *scene) compact(revision int64) {
	must(s.Compact(s.ctx, revision, clientv3.WithCompactPhysical()))
}

func (s *scene) grantAs(id clientv3.LeaseID) error {
	return errorOf(clientv3.RetryLeaseClient(s.client).LeaseGrant(s.ctx, &pb.LeaseGrantRequest{ID: int64(id), TTL: 3600}))
}

func (s *scene) grant() clientv3.LeaseID {
	lastLease++
	check(s.grantAs(lastLease))
	return lastLease
}

// commit runs transactions of `size` operations, `width` at a time. If `width` is above 1, the revision of a key
// differs between the stores, so no row may return that key.
func (s *scene) commit(operations []clientv3.Op, size, width int) {
	txns := slices.Collect(slices.Chunk(operations, size))
	prepare(len(txns), width, func(i int) error { return errorOf(s.Txn(s.ctx).Then(txns[i]...).Commit()) })
}

func putsOf(names []string, size int, options ...clientv3.OpOption) (puts []clientv3.Op) {
	for _, name := range names {
		puts = append(puts, clientv3.OpPut(name, newValue(size), options...))
	}
	return puts
}

func keysOf(prefix string, first, count int, suffix string) (names []string) {
	for i := range count {
		names = append(names, key(prefix, first+i)+suffix)
	}
	return names
}

// write puts the keys of a folder in order. In a small folder, each key gets its own revision, so a sort has no ties.
func (s *scene) write(f folder, options ...clientv3.OpOption) {
	size := txnSize
	if f.count <= 100 {
		size = 1
	}
	s.commit(putsOf(keysOf(f.prefix, 0, f.count, ""), f.size, options...), size, 1)
}

func (s *scene) putQuickly(names []string, options ...clientv3.OpOption) {
	s.commit(putsOf(names, usualSize, options...), txnSize, 8)
}

func (s *scene) deleteQuickly(names []string) {
	var deletions []clientv3.Op
	for _, name := range names {
		deletions = append(deletions, clientv3.OpDelete(name))
	}
	s.commit(deletions, txnSize, 8)
}

func (s *scene) putAndDelete(names []string, options ...clientv3.OpOption) {
	s.putQuickly(names, options...)
	s.deleteQuickly(names)
}

// age gives the store a history, which does not depend on the selected rows. It returns the folders that it has filled.
//
// Each pass writes the keys of all folders, temporary keys between them, and 200 000 keys next to the folders. It then
// compacts, and deletes the temporary keys and a third of the neighbors. So the last deletions are not compacted.
func (s *scene) age() (folders []folder) {
	for _, r := range matrixRows {
		if !r.Alone && !slices.Contains(folders, r.folder()) {
			folders = append(folders, r.folder())
		}
	}
	each := scaled(200_000) / len(folders) / 2
	for pass := range 4 {
		var temporary, neighbors []string
		var thirds []clientv3.Op
		for _, f := range folders {
			s.write(f)
			temporary = append(temporary, keysOf(f.prefix, 0, max(f.count, 200), fmt.Sprint("-", pass))...)
			for _, side := range []string{".", "0"} { // These characters are next to the slash.
				beside := strings.TrimSuffix(f.prefix, "/") + side
				neighbors = append(neighbors, keysOf(beside, 0, each, "")...)
				thirds = append(thirds, clientv3.OpDelete(key(beside, 0), clientv3.WithRange(key(beside, each/3))))
			}
		}
		s.putQuickly(slices.Concat(temporary, neighbors))
		s.compact(s.now())
		s.deleteQuickly(temporary)
		s.commit(thirds, 1, 8)
	}
	return folders
}

func leader() string {
	for range 100 {
		for _, member := range members() {
			if status := must(admin.Status(forever, member)); status.Leader == status.Header.MemberId {
				return member
			}
		}
		time.Sleep(100 * time.Millisecond)
	}
	log.Fatal("the cluster has no leader")
	return ""
}

func newScene(f folder) (s *scene, end func()) {
	ctx, cancel := context.WithTimeout(forever, 10*time.Minute)
	s = &scene{client: newClient([]string{leader()}), folder: f, ctx: ctx}
	return s, func() {
		if s.session != nil {
			check(s.session.Close())
		}
		cancel()
		s.client.Close()
	}
}

var fieldsOfOneCluster = regexp.MustCompile(`"cluster_id":\d+,"member_id":\d+,("revision":\d+),"raft_term":\d+`)

// summarize returns the hash and the start of a result.
func summarize(result any) string {
	text := fieldsOfOneCluster.ReplaceAll(must(json.Marshal(result)), []byte("$1"))
	return fmt.Sprintf("%x %.400s", sha256.Sum256(text), text)
}

// runMatrix reads commands as lines of JSON, and answers each with one line.
func runMatrix() {
	noise := make([]byte, 16*MB)
	rand.NewChaCha8([32]byte{}).Read(noise)
	allValues = string(noise)
	var (
		current row
		s       *scene
		end     func()
		filled  []folder
		done    int // Operations of the current row.
		result  any
	)
	for replies.Scan() {
		var command struct {
			Verb, Row string
			Count     int
		}
		check(json.Unmarshal(replies.Bytes(), &command))
		var answer any
		switch command.Verb {
		case "age":
			s, end = newScene(folder{})
			filled = s.age()
			end()
		case "set-up":
			current = matrixRows[slices.IndexFunc(matrixRows, func(r row) bool { return r.Name == command.Row })]
			s, end = newScene(current.folder())
			done = 0
			if !slices.Contains(filled, s.folder) {
				s.write(s.folder)
				filled = append(filled, s.folder)
			}
			if current.setUp != nil {
				current.setUp(s)
			}
			answer = s.Endpoints()[0]
		case "before":
			for i := 0; i < command.Count && current.before != nil; i++ {
				current.before(s, done+i)
			}
			answer = current.before != nil
		case "run":
			start := time.Now()
			for range command.Count {
				result = current.do(s, done)
				done++
			}
			answer = time.Since(start).Seconds()
		case "result":
			answer = summarize(result)
		case "end":
			// The answer says whether the leader has changed. Status fails if the row has enabled authentication.
			status, err := s.Status(s.ctx, s.Endpoints()[0])
			answer = err == nil && status.Leader != status.Header.MemberId
			end()
		}
		check(json.NewEncoder(os.Stdout).Encode(answer))
	}
}
