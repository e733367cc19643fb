/** Domain-independent utilities for time, randomness, errors, concurrency and I/O. See ../README.md. */
export { allocateBlock, BLOCK_OFFSET_BYTES, createBufferAllocator } from './buffer-pool.ts';
export { backoffMs } from './backoff.ts';
export { copyBytes } from './copy-bytes.ts';
export type { BufferPool, BufferAllocator } from './buffer-pool.ts';
export { createClientConnections } from './client-connections.ts';
export type { ClientConnections } from './client-connections.ts';
export { CodedError, codesOf, errorCode, isCodedError, messageOf } from './coded-error.ts';
export type { CodedErrorOptions } from './coded-error.ts';
export { createExpiringMap, setRecent } from './expiring-map.ts';
export type { ExpiringMap } from './expiring-map.ts';
export {
  createWriteBehind,
  fileState,
  isDiskFault,
  makeDirectory,
  openFileLimit,
  syncDirectory,
} from './files.ts';
export type { FileHole, FileRange } from './files.ts';
export { inForeignDirectory } from './foreign-directory.ts';
export { inspectCaCertificates, readCaCertificates, secureContextOf } from './ca-certificates.ts';
export { isCertificateError } from './is-certificate-error.ts';
export { decompressed, decompressedSmall, isCompression } from './decompressed.ts';
export { coveredMs, mergePeriods, type Period } from './periods.ts';
export { moveToFront } from './move-to-front.ts';
export { withShortStrings } from './short-strings.ts';
export { createAlarm, systemClock } from './clock.ts';
export type { Clock } from './clock.ts';
export {
  createSingleFlight,
  abortable,
  allFinished,
  createKeyedSemaphore,
  createSemaphore,
  unlessAborted,
  untilAborted,
} from './concurrency.ts';
export type { Abortable, AbortOptions, SingleFlight, Semaphore } from './concurrency.ts';
export { createVirtualClock } from './virtual-clock.ts';
export type { VirtualClock } from './virtual-clock.ts';
export { createSeededRandom, shuffled, systemRandom } from './random.ts';
export type { Random } from './random.ts';
export { silentLogger } from './logger.ts';
export type { Logger, LogFields } from './logger.ts';
export { createLifecycle } from './lifecycle.ts';
export type { Lifecycle } from './lifecycle.ts';
export { findInheritedSocket, parseListenFds } from './listen-fds.ts';
export { MAX_THROTTLED_MS, throttleDelayMs } from './retry-after.ts';
export { createRateLimit, createTokenBucket } from './rate-limit.ts';
export type { RateLimit, TokenBucket } from './rate-limit.ts';
export { TurnQueue, type TurnOptions } from './turn-queue.ts';
export { exists, readSaved, replaceFile } from './replace-file.ts';
export { connectToServer, poolPerTrustStore, resolveInAdvance, type HttpServer } from './connect-to-server.ts';
export { resolveName } from './resolve-name.ts';
export { createConnectionPool, requestOverHttp, loadUndici, type HttpResponse } from './request-over-http.ts';
export { readOverHttp } from './read-over-http.ts';
export { readTextFile, readTextStream } from './read-text-file.ts';
export type { DataRequest } from './read-over-http.ts';
export type { DataResponse } from './read-response.ts';
export { recycleBlock } from './received-blocks.ts';
export { createSharedThreads, serveJobs } from './shared-threads.ts';
export { createStallWatch } from './stall-watch.ts';
export type { StallWatch } from './stall-watch.ts';
export { sumBy } from './sum-by.ts';
export { isSameName, printable, printableData } from './text.ts';
export { createThreadPool } from './thread-pool.ts';
export type { RunOptions, ThreadPool, ThreadPoolOptions } from './thread-pool.ts';
export { counted, formatBytes, formatDuration, formatRate, parseBytes, parseDuration, parseRate } from './units.ts';
export { hostOfUrl, parseBaseUrl } from './urls.ts';
export { createDirectoryOperations, type DirectoryOperations } from './directory-operations.ts';
export { isTimeout, within } from './within.ts';
