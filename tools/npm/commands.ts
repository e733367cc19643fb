import type * as InClone from '../../packages/scenario/src/commands.ts';

export const commands: typeof InClone.commands = {
  quarry: 'quarry',
  demo: 'quarry demo',
  simulate: 'quarry simulate',
  storm: 'quarry storm',
};
