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
 * Wraps `transfer` so that it downloads only from peers that this host admits, because the tracker does not know about
 * each host's local bans. Also counts the streams that could not be written to the cache.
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
