/**
 * Replaces the module of the same name in a malicious daemon. In `silent` mode, the daemon accepts requests but never
 * responds.
 */
import { sendAnswer as sendHonestly } from 'replaced:packages/transfer/src/thread/send-answer.ts';
import { isLying } from './is-lying.ts';

export const sendAnswer: typeof sendHonestly = async (deps, answer) => {
  if (!isLying('silent')) return await sendHonestly(deps, answer);
  while (!answer.stream.destroyed) await new Promise<void>((resolve) => (answer.wake = resolve));
};
