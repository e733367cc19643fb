import { describeIf } from '../../../../test/setup/describe-with.ts';
import { whyNoTestNetwork } from '../../src/network/namespaces.ts';

/** Defines a test suite that requires network namespaces. */
export function describeWithNetwork(title: string, suite: () => void): void {
  const isPossible = whyNoTestNetwork() === undefined;
  describeIf(isPossible ? [] : ['root and network namespaces'], title, suite);
}
