/** Request and response messages for calls between daemons. */
import { pb } from '@quarry/network/messages';
import type { Message } from '@quarry/network/messages';
import type { ProbeResult } from '@quarry/transfer';

export const MAX_REPORT_NAME_BYTES = 32;
export const MAX_QUERY_BYTES = 4096;
export const MAX_REPORT_BYTES: number = 1024 * 1024;

/** The request of the `report` call. Both the query and the response are JSON. */
interface ReportRequest {
  readonly report: string;
  readonly query: Uint8Array;
}

export const reportRequest: Message<ReportRequest> = pb.message<ReportRequest>('ReportRequest', {
  report: [1, pb.text(MAX_REPORT_NAME_BYTES)],
  query: [2, pb.bytes(MAX_QUERY_BYTES)],
});

/** The response to the `probe` call, whose request is empty. */
interface ProbeAnswer {
  readonly result: ProbeResult;
}

export const probeAnswer: Message<ProbeAnswer> = pb.message<ProbeAnswer>('ProbeAnswer', {
  result: [1, pb.oneOf(['unknown', 'ok', 'fallback', 'stalled', 'unreachable'])],
});
