// CI draws the same cases in each run, so that a commit fails only because of its own changes. Other runs draw new ones.
import { configureGlobal } from 'fast-check';

const CI_SEED = 1;

if (process.env.CI) configureGlobal({ seed: CI_SEED });
