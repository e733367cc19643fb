/**
 * The one HTTP handler for a file with ranges. `quarry fetch` and lazy files use it. It is exported
 * separately, so that a daemon without a gateway does not load the client for Glance.
 *   serve-ranges   the handler, and the port for its file
 *   parse-range    the header `Range`. The answers for Nova use it too
 *   write-body     sends a body as fast as the client reads. The answers for Nova use it too
 */
export { serveRanges, type RangeBody, type RangeExchange, type RangeFile } from './serve-ranges.ts';
export { answerError } from './write-body.ts';
