import type { PeerId, SegmentResult, Transfer } from '@quarry/content';

const refused: SegmentResult = {
  outcome: 'failed',
  plainBytes: 0,
  wireBytes: 0,
  firstByteMs: undefined,
  limitMs: 0,
  verifyMs: 0,
  writeMs: 0,
};

/**
 * Reads only from hosts that this one admits: the tracker does not know the bans of each host. Also counts the streams
 * that the cache could not write.
 */
export function admittedTransfer(
  transfer: Transfer,
  admits: (peer: PeerId) => boolean,
): Pick<Transfer, 'receive'> & { writeFailures(): number } {
  let writeFailures = 0;
  return {
    receive(request, options) {
      if (!admits(request.source.peer)) return { receivedBytes: () => 0, done: Promise.resolve(refused) };
      const stream = transfer.receive(request, options);
      stream.done.catch(() => (writeFailures += 1));
      return stream;
    },
    writeFailures: () => writeFailures,
  };
}
