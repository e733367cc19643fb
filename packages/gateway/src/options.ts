/** Default timeouts and limits for the gateway. Times are in milliseconds and sizes are in bytes. */
export const gatewayDefaults = {
  /** Idle timeout for the body of a Glance response that is small or can be resumed. */
  stallMs: 30_000,
  /**
   * Idle timeout for the body of a Glance response that is relayed to the client. Defaults to ten times `stallMs`,
   * because an aborted download fails the unshelve. On a saturated link, TCP's exponential retransmission backoff (RFC
   * 6298) can stall a healthy connection for longer than `stallMs`. A download also retries a failing Glance for this long.
   */
  idleTimeoutMs: 300_000,
  /**
   * Timeout for connecting to Glance, and for the response headers of a retryable request. Defaults to `idleTimeoutMs`,
   * because stock Nova also waits for an overloaded Glance. Other requests wait as long as the client does, because
   * a proxy can queue an upload, and storing an image is slow.
   */
  responseMs: 300_000,
  /**
   * How long a download runs before the gateway looks up the expiry time of its token. Most downloads finish sooner.
   */
  reserveAfterMs: 2_000,
  /**
   * How long before a token expires the gateway requests the image data from Glance as a fallback. See
   * `ReservedResponse`.
   */
  reserveBeforeMs: 60_000,
  /**
   * Rate at which a `ReservedResponse` is read to keep its connection open. uWSGI closes a connection whose buffers
   * stay full for 10 s, and the sender resumes writing only after the reader has consumed a few MiB.
   */
  reserveBytesPerSecond: 1_048_576,
  /**
   * Downloads of smaller images are forwarded to Glance, because the two requests that authorize a cached read would
   * cost Glance more than sending the data.
   */
  minImageBytes: 1_048_576,
  /**
   * Memory for upload data that has not been ingested yet, shared between concurrent uploads. Any excess is spooled to
   * temporary files.
   */
  teeBytes: 16_777_216,
  /**
   * The longest that an upload pauses for the local cache before it continues without being cached. This must stay well
   * below uWSGI's `socket-timeout`, usually 10 s, after which Glance fails the upload.
   */
  teeStallMs: 3_000,
  /**
   * Uploads continue without being cached if the cache holds them below this combined rate, because a slow upload
   * occupies a Glance worker that other shelves need.
   */
  teeMinBytesPerSecond: 52_428_800,
  /**
   * How long an upload waits for `100 Continue` before sending its data anyway, because some servers never send it (RFC
   * 9110, 10.1.1).
   */
  continueMs: 1_000,
  /** How long a client can be idle in the middle of an upload. Matches Glance's own timeout (client_socket_timeout). */
  clientIdleMs: 900_000,
  /** How long an uploaded image stays in the cache while an overloaded Glance does not return its updated metadata. */
  storedMetadataMs: 1_800_000,
  /** How long a client is allowed to keep sending a rejected upload while the gateway is shutting down. */
  drainMs: 20_000,
  /** While the gateway is shutting down, a client that reads nothing for this long is disconnected. */
  stoppedReaderMs: 480_000,
  /**
   * Maximum time to delay the response to an upload while the image is published, so that other hosts can find the
   * image as soon as Nova receives the response. This is long enough for small images.
   */
  publishMs: 250,
  /**
   * The response to an upload is not delayed if more than this many bytes remain to be ingested, because chunking them
   * would take longer than `publishMs`.
   */
  publishBytes: 134_217_728,
  /**
   * Maximum size of the image metadata that the gateway reads, after long strings are truncated. Typical metadata is
   * about 1 KiB.
   */
  maxMetadataBytes: 1_048_576,
  /**
   * A discarded response of up to this size is drained so that its connection can be reused. A larger one is aborted.
   */
  maxDiscardedBytes: 65_536,
  /**
   * Maximum size of request or response headers. The largest seen in practice are Keystone PKI tokens, at about 10 KiB.
   */
  maxHeaderBytes: 65_536,
  /**
   * Maximum number of client connections. Nova opens up to 64. See `ClientConnections` for how additional connections
   * are handled.
   */
  maxConnections: 1_024,
  /** How long a new client has to send its request while other clients are waiting for a connection slot. */
  requestMs: 250,
  /** Maximum number of idle keep-alive connections to Glance. */
  maxIdleUpstreamConnections: 16,
  /** Keep-alive timeout for client connections. Also the timeout for receiving the headers of a request. */
  idleConnectionMs: 75_000,
  /**
   * How long idle connections stay open after the last image metadata response while the gateway hands over to a
   * successor process.
   */
  lingerMs: 2_000,
  /** Keep-alive timeout for connections to Glance. */
  idleUpstreamMs: 5_000,
  /** Size of each connection's read buffer and write buffer. */
  socketBufferBytes: 1_048_576,
};

/** The effective timeouts and limits of a gateway. */
export type GatewayTuning = Readonly<typeof gatewayDefaults>;

export function withDefaults(options: Partial<GatewayTuning>): GatewayTuning {
  // Unless they are set explicitly, the longer timeouts that keep a client waiting scale with `stallMs`.
  const { stallMs = gatewayDefaults.stallMs, idleTimeoutMs = 10 * stallMs } = options;
  return { ...gatewayDefaults, idleTimeoutMs, responseMs: idleTimeoutMs, ...options };
}
