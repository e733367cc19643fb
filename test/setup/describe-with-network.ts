import { whyNoTestNetwork } from '@quarry/rig';
import { describeIf } from './describe-with.ts';

/** Defines a test suite that requires network namespaces. */
export function describeWithNetwork(title: string, suite: () => void): void {
  const isPossible = whyNoTestNetwork() === undefined;
  describeIf(isPossible ? [] : ['root and network namespaces'], title, suite);
}
