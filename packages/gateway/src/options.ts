/** The default numbers of the gateway. Times are in milliseconds, sizes in bytes. */
export const gatewayDefaults = {
  /**
   * How long Glance may send nothing of a small answer. An upload pauses for at most this time for its ingest, and then
   * goes on without it.
   */
  stallMs: 30_000,
  /**
   * How long Glance may send nothing of an answer that is passed on, before the gateway aborts it. Default: ten times
   * stallMs. It is long because a full link can starve a connection for longer than `stallMs` (TCP doubles its pause
   * each time that a repeated segment is lost, RFC 6298), and an aborted download is a failed unshelve.
   */
  idleTimeoutMs: 300_000,
  /**
   * How long Glance may accept nothing of an upload: as long as Glance itself waits for a silent client
   * (client_socket_timeout). If many hosts shelve at once, they share its link, and an upload that is given up is a
   * lost snapshot.
   */
  acceptMs: 900_000,
  /**
   * How long Glance may take to accept a connection, and to begin its answer to a request that can be repeated; as long
   * as `idleTimeoutMs` if it is not set. Without Quarry, Nova waits for a Glance that is overloaded. Other requests wait for
   * their answer as long as the client does: storing an image takes its time.
   */
  answerMs: 300_000,
  /** How long a download lasts before the gateway finds out when its token expires. Most have ended by then. */
  reserveAfterMs: 2_000,
  /** Time before a token expires at which the data is requested from Glance. See ReservedAnswer. */
  reserveBeforeMs: 60_000,
  /**
   * Rate at which a ReservedAnswer is read. uWSGI closes a connection whose buffers stay full for 10 s, and a sender
   * writes again only after the reader has taken some MiB.
   */
  reserveBytesPerSecond: 1_048_576,
  /** Smaller images pass through: the two questions that authorise a read cost Glance more than their data. */
  minImageBytes: 1_048_576,
  /**
   * Bytes in memory that an upload may be ahead of its ingest. The rest goes through temporary files. Uploads at the
   * same time share this amount.
   */
  teeBytes: 16_777_216,
  /**
   * How long an upload waits for `100 Continue` before it sends its data (RFC 9110, 10.1.1): some servers never send
   * it.
   */
  continueMs: 1_000,
  /**
   * How long a client may send nothing in the middle of its upload; as long as Glance itself waits
   * (client_socket_timeout).
   */
  clientIdleMs: 900_000,
  /**
   * Timeout for Glance's answer after the last byte of an upload, and then for its record. Stores that copy or split
   * an upload take minutes.
   */
  uploadAnswerMs: 1_800_000,
  /** How long a client may continue to send a refused upload while the gateway closes. */
  drainMs: 20_000,
  /**
   * Maximum time that the answer to an upload waits until other hosts can find the image. Small images are ready by
   * then.
   */
  publishMs: 250,
  /** The answer does not wait if more than this is not ingested yet: cutting it takes longer than `publishMs`. */
  publishBytes: 134_217_728,
  /** Largest record of an image that is read, after long strings are cut. A usual one has about 1 KiB. */
  maxRecordBytes: 1_048_576,
  /**
   * An unwanted answer is read up to this size, so that its connection can be used again. A longer one is broken off.
   */
  maxDiscardedBytes: 65_536,
  /** Headers of a request or an answer. Keystone's PKI tokens are the largest that are seen: some 10 KiB. */
  maxHeaderBytes: 65_536,
  /**
   * Maximum number of client connections. See ClientConnections for what happens to further ones. Nova opens up to 64.
   */
  maxConnections: 1_024,
  /** How long a new client has for its request while others wait for a connection. */
  requestMs: 250,
  /** Connections to Glance that are kept open while nothing uses them. */
  maxIdleUpstreamConnections: 16,
  /**
   * How long a client's connection is kept open between two requests, and how long the headers of a request may take.
   */
  idleConnectionMs: 75_000,
  /** How long a gateway that has a successor keeps its idle connections after it has sent a record. */
  lingerMs: 2_000,
  /** How long a connection to Glance is kept open between two requests. */
  idleUpstreamMs: 5_000,
  /** Size of the read buffer and of the write buffer of each connection. */
  socketBufferBytes: 1_048_576,
};

/** The numbers that one gateway uses. */
export type GatewayTuning = Readonly<typeof gatewayDefaults>;

export function withDefaults(options: Partial<GatewayTuning>): GatewayTuning {
  // A smaller stallMs also shortens the other limits that keep a client waiting.
  const { stallMs = gatewayDefaults.stallMs, idleTimeoutMs = 10 * stallMs } = options;
  return { ...gatewayDefaults, idleTimeoutMs, answerMs: idleTimeoutMs, ...options };
}
