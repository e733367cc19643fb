/**
 * The HTTP range request handler shared by `quarry fetch` and lazy files. It is a separate entry point so that a daemon
 * without a gateway does not load the Glance client.
 * - `serve-ranges.ts`: the handler, and the interface of the file that it serves.
 * - `parse-range.ts`: parses the `Range` header. Also used for responses to Nova.
 * - `write-body.ts`: writes a response body with backpressure. Also used for responses to Nova.
 */
export { serveRanges, type RangeBody, type RangeExchange, type RangeFile } from './serve-ranges.ts';
export { sendError } from './write-body.ts';
