/** How users start each program in a clone. The npm package replaces this module (see `tools/npm/prepare.ts`). */
export const commands: Readonly<Record<'quarry' | 'demo' | 'simulate' | 'storm', string>> = {
  quarry: 'npm run quarry --',
  demo: 'npm run demo --',
  simulate: 'npm run simulate --',
  storm: 'npm run storm --',
};
