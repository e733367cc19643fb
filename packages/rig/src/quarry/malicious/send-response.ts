/**
 * Replaces the module of the same name in a malicious daemon. In `silent` mode, the daemon accepts requests but never
 * responds.
 */
import { sendResponse as sendHonestly } from 'replaced:packages/transfer/src/thread/send-response.ts';
import { isMisbehaving } from './is-misbehaving.ts';

export const sendResponse: typeof sendHonestly = async (deps, answer) => {
  if (!isMisbehaving('silent')) return await sendHonestly(deps, answer);
  while (!answer.stream.destroyed) await new Promise<void>((resolve) => (answer.wake = resolve));
};
