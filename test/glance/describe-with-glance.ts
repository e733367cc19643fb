import { describeWith } from '../setup/describe-with.ts';

export const glancePackages = ['glance-api', 'uwsgi-core', 'uwsgi-plugin-python3'] as const;

/** Defines a suite that runs against a real Glance. */
export function describeWithGlance(title: string, suite: () => void): void {
  describeWith(glancePackages, title, suite);
}
