/**
 * Sends and receives segments. `create-transfer.ts` connects the parts.
 *
 * The protocol
 *   segment-messages (the request), records (the answer), thread/pair-keys (the TLS handshake)
 * The main thread
 *   segment-client      gets the write target of a segment from the store, and chooses the route
 *   run-job             gives one request to the thread. `probe-source` does that for a probe
 *   segment-server      checks the access of a request, and opens the file. `arrivals` lets it wait for a stream
 *   transfer-thread     starts the thread. `thread-protocol` has their messages, `port-stream` carries libp2p streams
 * The transfer thread (`transfer-worker.ts`)
 *   receiving           dialer, connection, receiver, answer-reader, target-writer, link-meter, probe
 *   sending             data-port, connection-table, sender, send-answer, read-record, compressor
 * Compression
 *   compression-choice  decides it from the speeds that `pace` averages. `thread/frames` calls zstd
 */
export { createTransfer } from './create-transfer.ts';
export type * from './transfer-service.ts';
