import { describeWith } from '../setup/describe-with.ts';

/** Defines a suite that tests pages in a real browser. */
export function describeWithChromium(title: string, suite: () => void): void {
  describeWith(['chromium'], title, suite);
}
