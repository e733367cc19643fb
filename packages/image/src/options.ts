const KIB = 1024;
const MIB = 1024 * KIB;

export const imageDefaults = {
  /** Size of the blocks into which a source's small buffers are coalesced. */
  blockBytes: (2 * MIB) as number,
  /** Approximate amount of data whose chunks an ingest looks up in one cache query. */
  batchBytes: (4 * MIB) as number,
  /** Number of batches that are hashed or looked up while an earlier batch is being assigned to packs. */
  batchesInFlight: 2,
  /** How far to read ahead in a source, before chunking and hashing. */
  maxReadAheadBytes: (4 * MIB) as number,
  /** Maximum amount of data that an ingest can have queued for writing to the cache. */
  maxUnwrittenBytes: (12 * MIB) as number,
  /** Maximum number of threads that hash and write data in memory, regardless of the core count. */
  maxThreads: 4,
  /**
   * Amount of data that the calling thread processes itself before starting a worker thread. Starting a thread takes as
   * long as hashing 100 MB.
   */
  threadsFromBytes: (32 * MIB) as number,
  /** No worker thread is started for data that arrives more slowly than this. */
  threadsFromBytesPerSecond: (16 * MIB) as number,
  /** Idle time after which a shared worker thread exits. Each thread uses about 15 MB. */
  threadIdleMs: 60_000,
  /**
   * Bytes per write, and the maximum number of writes in flight. At 512 KiB and above, the kernel allocates folios so
   * large that a VM has to obtain them from its host, and writing 1 GiB takes 2.5 s instead of 0.5 s (ext4, Linux
   * 6.18). Two writes in flight are enough, because a file accepts one write at a time and the second only needs to be
   * ready when the first finishes.
   */
  writeBytes: (448 * KIB) as number,
  concurrentWrites: 2,
  /** Bytes that a worker thread writes per task, in writes of `writeBytes` each. */
  threadWriteBytes: (4 * 448 * KIB) as number,
  /**
   * Bytes per message to a thread that computes a whole-image hash, and the number of such blocks in flight per thread.
   */
  hashBlockBytes: (1 * MIB) as number,
  unhashedBlocksPerThread: 4,
  /** Number of chunks that a thread reads and hashes per task (about 4 MiB). */
  rangesPerTask: 64,
  /** Number of chunks of a file outside the cache that are verified and copied per batch (about 16 MiB). */
  chunksPerBatch: 256,
  /** Maximum number of bytes read from the cache in one step. */
  stepBytes: (1 * MIB) as number,
  /**
   * Number of descriptors (up to 143 KB each) that a reader keeps in memory. If an image alternates between more packs
   * than this, their descriptors are reloaded repeatedly.
   */
  maxDescriptorsInMemory: 128,
};
