import{d as a,e as b}from"./chunk-BRSGQPHA.js";import"./chunk-33CF7CV2.js";import"./chunk-5BMBBM7A.js";import"./chunk-JX5Z7XPQ.js";import"./chunk-DKX4EPLE.js";export{b as Members,a as NoCluster};
