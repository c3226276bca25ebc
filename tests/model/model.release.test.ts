/** The model with larger bounds. */
import { modelTests, proveAll } from "./kit.ts";
import { abandoned, everyone, founding, movedToLearner, rejoining, twoSurvivors } from "./scenarios.ts";

proveAll(modelTests(), {
  "the acceptors lose their disks, and one returns": { ...founding, returns: 1 },
  "two directories are lost and return": { ...rejoining, moves: 0, wipes: 2, wipeable: [0, 1], returns: 2 },
  "both sides of a recovery write": { ...abandoned, writes: 2 },
  "any two survivors are forced": { ...twoSurvivors, survivors: everyone },
  "the learner gets a vote around a recovery": movedToLearner,
});
