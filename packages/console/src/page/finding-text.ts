import type { Finding } from '@quarry/summaries';
import { sentence, withShortPeers } from './format.ts';

export function findingText({ message, advice }: Pick<Finding, 'message' | 'advice'>): string {
  return `${sentence(withShortPeers(message))} ${advice}`;
}

/** A problem of other hosts can begin with their names, which must keep their case. */
export function problemText(finding: Omit<Finding, 'level'>): string {
  const { check, message, advice, hosts } = finding;
  if (!hosts) return `${check}: ${findingText(finding)}`;
  return `${withShortPeers(message).replace(/[.]$/, '')}. ${advice}`;
}
