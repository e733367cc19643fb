const KIB = 1024;
const MIB = 1024 * KIB;

/** The numbers of this package. */
export const imageDefaults = {
  /** Small buffers of a source are gathered into blocks of this many bytes. */
  blockBytes: (2 * MIB) as number,
  /** An ingest asks the cache for the chunks of about this many bytes at once. */
  batchBytes: (4 * MIB) as number,
  /** Batches that are being hashed or looked up while the one before them is placed. */
  batchesUnderWay: 2,
  /** How much of a source is read before it is cut and hashed. */
  maxReadAheadBytes: (4 * MIB) as number,
  /** How much an ingest may have handed to the cache that is not written yet. */
  maxUnwrittenBytes: (12 * MIB) as number,
  /** Threads that hash and write, at most, however many cores there are: four keep up with any disk. */
  maxThreads: 4,
  /**
   * Work that the calling thread does before it starts another thread. Starting one takes as long as hashing 100 MB.
   */
  threadsFromBytes: (32 * MIB) as number,
  /** Data that arrives more slowly than this needs no other thread. */
  threadsFromBytesPerSecond: (16 * MIB) as number,
  /** Idle time after which a shared thread ends. Each takes about 15 MB. */
  threadIdleMs: 60_000,
  /**
   * Bytes per write, and maximum number of writes under way. From 512 KiB on the kernel allocates folios so large that
   * a virtual machine has to get them from its host: 2.5 s for 1 GiB instead of 0.5 (ext4, Linux 6.18). A file takes
   * one write at a time; the second one is ready when the first ends.
   */
  writeBytes: (448 * KIB) as number,
  concurrentWrites: 2,
  /** Bytes that another thread writes per task, in writes of `writeBytes`. */
  threadWriteBytes: (4 * 448 * KIB) as number,
  /** Bytes per message to the thread that hashes a whole image, and how many are under way for each thread. */
  hashBlockBytes: (1 * MIB) as number,
  unhashedBlocksPerThread: 4,
  /** Chunks that a thread reads and hashes in one task: about 4 MiB. */
  rangesPerTask: 64,
  /** Chunks of a file outside of the cache that are checked and copied together: about 16 MiB. */
  chunksPerBatch: 256,
  /** A read takes at most this many bytes from the cache at once. */
  stepBytes: (1 * MIB) as number,
  /**
   * Descriptors (143 KB each at most) that a reader keeps in memory. An image that alternates between more packs than
   * this loads them again and again.
   */
  maxDescriptorsInMemory: 128,
};
