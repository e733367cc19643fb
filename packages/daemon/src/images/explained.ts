import { isCodedError } from '@quarry/runtime';
import { DaemonError } from '../common/daemon-error.ts';

/** Replaces advice in errors by the words of the command line: the lower layers know no flags and no host names. */
export function explained(error: unknown, peerOfKey: (publicKey: Uint8Array) => string): unknown {
  if (!isCodedError(error) || error.code !== 'IMAGE_UNTRUSTED') return error;
  const { ref, publishers } = error.details;
  const peers = (Array.isArray(publishers) ? publishers : []).map((key) => peerOfKey(Buffer.from(String(key), 'hex')));
  const message = `this host does not trust the publisher of image ${String(ref)} (${peers.join(', ')}). If that is your seeder, add its peer id to trust.publishers`;
  return new DaemonError('DAEMON_PUBLISHER_UNTRUSTED', message, { cause: error, details: { image: ref, peers } });
}
