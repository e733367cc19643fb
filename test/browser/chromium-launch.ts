/** Debian's. */
const CHROMIUM = '/usr/bin/chromium';

/** Options that start Chromium for tests: without a window, and without requests to its makers. */
export const CHROMIUM_LAUNCH: {
  readonly executablePath: string;
  readonly headless: boolean;
  readonly args: string[];
} = {
  executablePath: CHROMIUM,
  headless: true,
  args: [
    '--no-sandbox',
    '--disable-gpu',
    '--disable-quic',
    '--no-first-run',
    '--disable-background-networking',
    '--disable-component-update',
    '--disable-sync',
  ],
};
