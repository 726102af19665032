import{a,b}from"./chunk-MLTW6QIY.js";import"./chunk-33CF7CV2.js";import"./chunk-5BMBBM7A.js";import"./chunk-DKX4EPLE.js";export{b as Network,a as useDoctor};
