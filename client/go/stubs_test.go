package kvd

import (
	"os"
	"os/exec"
	"path/filepath"
	"testing"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protodesc"
	"google.golang.org/protobuf/types/descriptorpb"

	pb "kvd/v1"
)

func TestStubsMatchTheProto(t *testing.T) {
	// Opening the file also makes go test discard a cached result when it changes.
	if _, err := os.ReadFile("../../proto/kvd/v1/kv.proto"); err != nil {
		t.Skip("the module is outside kvd's repository: ", err)
	}
	file := filepath.Join(t.TempDir(), "descriptors")
	if output, err := exec.Command("protoc", "-I", "../../proto", "-o", file, "kvd/v1/kv.proto").CombinedOutput(); err != nil {
		t.Fatalf("protoc failed: %v\n%s", err, output)
	}
	encoded, err := os.ReadFile(file)
	check(t, err)
	var current descriptorpb.FileDescriptorSet
	check(t, proto.Unmarshal(encoded, &current))
	if !proto.Equal(current.File[0], protodesc.ToFileDescriptorProto(pb.File_kvd_v1_kv_proto)) {
		t.Fatal("the stubs in client/go/v1 don't match kv.proto; run go generate in client/go")
	}
}
