import { counted } from '@quarry/runtime';

/** Why a seeder that was asked to stop still runs. */
export function leavingLine(segments: number, nodes: number): string {
  return `${counted(nodes, 'node')} still need ${counted(segments, 'segment')} that fewer than three nodes have`;
}
