version: v2
plugins:
  - local: ["go", "run", "google.golang.org/protobuf/cmd/protoc-gen-go@v1.36.12"]
    out: .
    opt: paths=source_relative
  - local: ["go", "run", "google.golang.org/grpc/cmd/protoc-gen-go-grpc@v1.6.2"]
    out: .
    opt:
      - paths=source_relative
      - require_unimplemented_servers=false
  - local: ["go", "run", "github.com/planetscale/vtprotobuf/cmd/protoc-gen-go-vtproto@v0.6.1-0.20240319094008-0393e58bdf10"]
    out: .
    opt:
      - paths=source_relative
      - features=marshal+unmarshal_unsafe+size+pool
      - pool=github.com/pairdb/coordinator/rpc/internal/storagepb.ExchangeRequest
      - pool=github.com/pairdb/coordinator/rpc/internal/storagepb.Operation
      - pool=github.com/pairdb/coordinator/rpc/internal/storagepb.ExchangeResponse
      - pool=github.com/pairdb/coordinator/rpc/internal/storagepb.Reply
      - pool=github.com/pairdb/coordinator/rpc/internal/storagepb.Version
      - pool=github.com/pairdb/coordinator/rpc/internal/storagepb.ClockEntry
      - pool=github.com/pairdb/coordinator/rpc/internal/storagepb.RoundKey
      - pool=github.com/pairdb/coordinator/rpc/internal/storagepb.KeyReport
      - pool=github.com/pairdb/coordinator/rpc/coordinatorpb.PipelineRequest
      - pool=github.com/pairdb/coordinator/rpc/coordinatorpb.PipelineOperation
      - pool=github.com/pairdb/coordinator/rpc/coordinatorpb.PipelineResponse
      - pool=github.com/pairdb/coordinator/rpc/coordinatorpb.PipelineAnswer
      - pool=github.com/pairdb/coordinator/rpc/coordinatorpb.VectorClock
      - pool=github.com/pairdb/coordinator/rpc/coordinatorpb.VectorClockEntry
