CREATE TABLE upload (tenant text, id text, bytes bigint, PRIMARY KEY (tenant, id));
