import { describeWith } from '../setup/describe-with.ts';

export const glancePackages = ['glance-api', 'uwsgi-core', 'uwsgi-plugin-python3'] as const;

/** A suite that drives a real Glance. */
export function describeWithGlance(title: string, suite: () => void): void {
  describeWith(glancePackages, title, suite);
}
