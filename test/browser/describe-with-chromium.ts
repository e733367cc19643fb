import { describeWith } from '../setup/describe-with.ts';

/** A suite that looks at pages in a real browser. */
export function describeWithChromium(title: string, suite: () => void): void {
  describeWith(['chromium'], title, suite);
}
