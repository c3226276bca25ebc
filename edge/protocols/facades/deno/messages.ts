/** The protobuf messages of KV Connect, without the fields that no call here needs. */
import * as pb from "../protobuf.ts";

export const success = 1;
export const checkFailure = 2;
export const encodings = { v8: 1, u64: 2, bytes: 3 } as const;
export const mutationTypes = { set: 1, delete: 2, sum: 3, max: 4, min: 5, setWithSuffix: 9 } as const;

export const KvEntry = pb.message({
  key: [1, pb.bytes],
  value: [2, pb.bytes],
  encoding: [3, pb.integer],
  versionstamp: [4, pb.bytes],
});

const ReadRange = pb.message({
  start: [1, pb.bytes],
  end: [2, pb.bytes],
  limit: [3, pb.integer],
  reverse: [4, pb.bool],
});
export const SnapshotRead = pb.message({ ranges: [1, pb.repeated(ReadRange)] });
export const SnapshotReadOutput = pb.message({
  ranges: [1, pb.repeated(pb.message({ values: [1, pb.repeated(KvEntry)] }))],
  isStronglyConsistent: [4, pb.bool],
  status: [8, pb.integer],
});

export const KvValue = pb.message({ data: [1, pb.bytes], encoding: [2, pb.integer] });
export const Mutation = pb.message({
  key: [1, pb.bytes],
  value: [2, pb.optional(KvValue)],
  type: [3, pb.integer],
  expireAtMs: [4, pb.integer],
  sumMin: [5, pb.bytes],
  sumMax: [6, pb.bytes],
});
export const AtomicWrite = pb.message({
  checks: [1, pb.repeated(pb.message({ key: [1, pb.bytes], versionstamp: [2, pb.bytes] }))],
  mutations: [2, pb.repeated(Mutation)],
  enqueues: [3, pb.repeated(pb.bytes)],
});
export const AtomicWriteOutput = pb.message({
  status: [1, pb.integer],
  versionstamp: [2, pb.bytes],
  failedChecks: [4, pb.repeated(pb.integer)],
});

export const Watch = pb.message({ keys: [1, pb.repeated(pb.message({ key: [1, pb.bytes] }))] });
export const WatchOutput = pb.message({
  status: [1, pb.integer],
  keys: [2, pb.repeated(pb.message({ changed: [1, pb.bool], entry: [2, pb.optional(KvEntry)] }))],
});
