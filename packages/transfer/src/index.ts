/**
 * Sends and receives segments. `create-transfer.ts` connects the parts.
 *
 * The protocol
 *   segment-messages (the request), records (the answer), thread/pair-keys (the TLS handshake)
 * The main thread
 *   segment-client      gets the write target of a segment from the cache, and chooses the route
 *   run-job             gives one request to a thread. `probe-source` does that for a probe
 *   segment-server      keeps the running answers. `client-table` and `connection-table` limit their connections
 *   grant-chunks        checks the access of a request, and opens the file. `arrivals` lets it wait for a stream
 *   transfer-threads    starts and ends up to four threads (`transfer-thread`), as `thread-choice` decides
 *   thread-protocol     the messages between the threads. `port-stream` carries libp2p streams
 * Each transfer thread (`transfer-worker.ts`)
 *   receiving           dialer, connection, receiver, answer-reader, target-writer, link-meter, probe
 *   sending             data-port, sender, send-answer, read-record, compressor
 *   host-limits         the limits that the first thread keeps for all of them
 * Compression
 *   compression-choice  decides it from the speeds that `pace` averages. `thread/frames` calls zstd
 *
 * An idle daemon has one transfer thread. Above about 32 MiB/s it starts one for each stream, up to four. The further
 * threads end a minute after the load.
 * - A new stream or connection goes to the thread with the fewest streams. Urgent reads stay on the first one.
 * - The first thread has the data port, and passes a new connection on before its handshake. A TLS connection cannot
 *   move later, so a busy thread closes it between two answers.
 * - Each limit exists once. The first thread keeps those on bytes, handshakes and probes. The main thread counts the
 *   connections and the urgent answers of each peer.
 * - Any thread can relay a segment that another one still receives.
 */
export { createTransfer } from './create-transfer.ts';
export type * from './transfer-service.ts';
