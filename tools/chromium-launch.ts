/** Path of Debian's Chromium binary. */
const CHROMIUM = '/usr/bin/chromium';

/** Launch options for running Chromium in tests: headless, and without background requests to its vendor. */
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
