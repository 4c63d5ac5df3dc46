package org.apache.kafka.common.test.junit;

import java.util.List;
import klamm.KlammClusterInstance;
import org.apache.kafka.common.test.api.ClusterConfig;
import org.junit.jupiter.api.extension.AfterEachCallback;
import org.junit.jupiter.api.extension.BeforeEachCallback;
import org.junit.jupiter.api.extension.Extension;
import org.junit.jupiter.api.extension.TestTemplateInvocationContext;

/** Takes the place of the class that gives each test with `@ClusterTest` its cluster. */
public class RaftClusterInvocationContext implements TestTemplateInvocationContext {
    private final KlammClusterInstance cluster;

    public RaftClusterInvocationContext(String testName, ClusterConfig config, boolean combined) {
        cluster = new KlammClusterInstance(config, combined);
    }

    @Override
    public String getDisplayName(int number) {
        return cluster.type() + " " + cluster.config().displayTags();
    }

    @Override
    public List<Extension> getAdditionalExtensions() {
        BeforeEachCallback setUp = context -> cluster.setUp();
        AfterEachCallback tearDown = context -> cluster.stop();
        return List.of(new ClusterInstanceParameterResolver(cluster), setUp, tearDown);
    }
}
