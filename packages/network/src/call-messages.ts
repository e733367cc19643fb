/** Each call uses its own stream. Both sides send two frames: a header, followed by the request or response body. */
import * as pb from './protobuf.ts';
import type { Message } from './protobuf.ts';

export const CALL_PROTOCOL = '/quarry/call/1';
export const MAX_HEADER_BYTES = 1024;

interface CallHeader {
  /** The name of the handler to invoke. */
  readonly name: string;
}

export const callHeader: Message<CallHeader> = pb.message<CallHeader>('CallHeader', { name: [1, pb.text(128)] });

export type AnswerStatus = 'failed' | 'answered' | 'refused';

interface AnswerHeader {
  readonly status: AnswerStatus;
}

export const answerHeader: Message<AnswerHeader> = pb.message<AnswerHeader>('AnswerHeader', {
  status: [1, pb.oneOf(['failed', 'answered', 'refused'])],
});
